//! Reports of `kv-server init`: what was written, and the commands to type next. These work exactly as printed.

use std::env;
use std::path::{self, Path, PathBuf};

use kv_client::settings_file;
use kv_client::shell::quote;

use super::authority::Validity;
use super::folder::{self, ADMIN, CLIENTS, Folder};
use super::machine::{CLIENT_SETTINGS_FILE, Machine, SETTINGS_FILE};
use crate::credentials::text_file::{self, Content};

/// Folders that systems empty at a boot, or after some days.
const TEMPORARY_FOLDERS: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

/// Returns the report about a new cluster.
pub(super) fn created(folder: &Folder, machines: &[Machine], validity: Validity) -> String {
    let admin = folder.path().join(ADMIN);
    let mut text =
        format!("{}: a directory for each machine, and `{ADMIN}` for you.\n", folder.path().display());
    if machines.len() < 3 {
        text += "With fewer than three machines, the cluster stops when one of them fails.\n";
    }
    text += &start(folder, machines);
    text += &format!(
        "\nThen let kv-client find the cluster:\n\n  {} && kv-client wait\n",
        connect(&admin, machines)
    );
    if let Some(line) = machines.first().and_then(|machine| curl(&admin, machine)) {
        text += &format!("\nHTTPS and etcd clients need a certificate. With yours:\n\n  {line}\n");
    }
    text += &format!(
        "\nKeep {} secret, and store a copy away from the cluster: backups cannot be restored without backup.key.\n\
         The certificates end on {}. Renew them before that with `{} --renew`.\n",
        folder.path().display(),
        validity.last_day(),
        init_line(folder)
    );
    text
}

/// Returns the report about more machines.
pub(super) fn added(folder: &Folder, machines: &[Machine], validity: Validity) -> String {
    let mut text = String::new();
    for Machine { folder: name, id, .. } in machines {
        let place = folder.path().join(name);
        text +=
            &format!("{}: node {id}; its certificate expires on {}.\n", place.display(), validity.last_day());
    }
    text += &start(folder, machines);
    let settings = folder.path().join(ADMIN).join(CLIENT_SETTINGS_FILE);
    text += "\nThen change the members:\n\n";
    for Machine { address, .. } in machines {
        // The file is named, because the one that kv-client finds may belong to another cluster.
        text +=
            &format!("  kv-client --config {} member add {}\n", word(&settings), quote(&address.to_string()));
    }
    let endpoints: Vec<String> = machines.iter().map(|machine| format!("\"{}\"", machine.address)).collect();
    text += &format!("\nFinally, add {} to `endpoints` in {}.\n", endpoints.join(", "), settings.display());
    text
}

/// Returns the report about a client certificate in the subfolder `place`.
pub(super) fn client_added(
    folder: &Folder,
    place: &Path,
    user: &str,
    machine: Option<&Machine>,
    validity: Validity,
) -> String {
    let place = folder.path().join(place);
    let mut text = format!(
        "{}: a certificate for the user `{user}`, which expires on {}. Copy the directory to the client.\n",
        place.display(),
        validity.last_day()
    );
    if let Some(line) = machine.and_then(|machine| curl(&place, machine)) {
        text += &format!("\n  {line}\n");
    }
    text += &format!(
        "\nIt has the rights of its user. Without a user, it has all rights until `kv-client auth enable`. To add one:\n\n  \
         kv-client --config {} user add {}\n",
        word(&folder.path().join(ADMIN).join(CLIENT_SETTINGS_FILE)),
        quote(user)
    );
    text
}

/// Returns the report about renewed certificates. `kept` has the old ones.
pub(super) fn renewed(
    folder: &Folder,
    machines: &[Machine],
    clients: &[String],
    kept: &Path,
    validity: Validity,
) -> String {
    let mut text = format!(
        "The new certificates end on {}. The old ones are in {}.\n",
        validity.last_day(),
        kept.display()
    );
    if is_local(machines) {
        text += "Running nodes use theirs within 5 s.\n";
    } else {
        text += "\nCopy one file to each machine. Its node uses it within 5 s, without a restart:\n\n";
        for machine in machines {
            let certificate = folder.path().join(&machine.folder).join("server.crt");
            text += &format!("  scp -p {} {}\n", word(&certificate), scp_target(machine));
        }
    }
    if !clients.is_empty() {
        text += "\nGive each client its new file:\n\n";
        for name in clients {
            text += &format!("  {}\n", folder.path().join(CLIENTS).join(name).join("client.crt").display());
        }
    }
    text
}

/// Returns the paragraphs that say how to start the nodes.
fn start(folder: &Folder, machines: &[Machine]) -> String {
    if is_local(machines) {
        let mut text = "\nStart each node in a terminal of its own:\n\n".to_owned();
        for machine in machines {
            let settings = folder.path().join(&machine.folder).join(SETTINGS_FILE);
            text += &format!("  kv-server run --config {}\n", word(&settings));
        }
        return text;
    }
    let backups = machines.first().and_then(|machine| backup_folder(folder, machine));
    let mut text =
        "\nOn machines with the package, this installs the files and starts the node:\n\n".to_owned();
    for machine in machines {
        let ssh = format!("ssh root@{}", machine.address.host);
        text += &format!("  scp -p {}/* {}", word(&folder.path().join(&machine.folder)), scp_target(machine));
        if let Some(backups) = &backups {
            // The path passes two shells.
            text += &format!(" && {ssh} kv-server-allow {}", quote(&word(backups)));
        }
        text += &format!(" && {ssh} systemctl enable --now kv-server\n");
    }
    if let Some(backups) = &backups {
        text +=
            &format!("\nAll machines must share {}: mount it on each of them first.\n", backups.display());
        if TEMPORARY_FOLDERS.iter().any(|temporary| backups.starts_with(temporary)) {
            text += "Warning: that is a place for temporary files, so the system may delete the backups.\n";
        }
    }
    text += &format!(
        "\nWithout the package, copy a machine's directory to that machine, and run this in it:\n\n  \
         kv-server run --config {SETTINGS_FILE} --data DIR\n"
    );
    if let Some(machine) = machines.first() {
        let tcp =
            machine.https.first().map(|https| format!(" and TCP port {}", https.port)).unwrap_or_default();
        text += &format!("\nFirewalls must pass UDP port {}{tcp}.\n", machine.address.port);
    }
    text
}

/// Returns the folder for backups in the settings of `machine`, which may have inherited it from another one.
fn backup_folder(folder: &Folder, machine: &Machine) -> Option<PathBuf> {
    let file = folder.path().join(&machine.folder).join(SETTINGS_FILE);
    let text = text_file::read(&file, Content::Public).ok()?;
    let settings: toml::Table = text.parse().ok()?;
    let target = PathBuf::from(settings.get("backup_to")?.as_str()?);
    target.is_absolute().then_some(target)
}

/// Returns the command after which `kv-client` uses the settings in `admin`.
fn connect(admin: &Path, machines: &[Machine]) -> String {
    let admin = path::absolute(admin).unwrap_or_else(|_| admin.to_owned());
    let is_unset = |name| env::var_os(name).is_none_or(|value| value.is_empty());
    let is_free = is_unset(settings_file::VARIABLE)
        && is_unset("XDG_CONFIG_HOME")
        && env::var_os("HOME")
            .is_some_and(|home| Path::new(&home).join(".config/kv").symlink_metadata().is_err());
    // A trial on this machine should not become the user's default cluster.
    if is_free && !is_local(machines) {
        // A link, not a copy, so that a change of the cluster's key also reaches the machines that are added later.
        return format!("mkdir -p ~/.config && ln -s {} ~/.config/kv", word(&admin));
    }
    format!("export {}={}", settings_file::VARIABLE, word(&admin.join(CLIENT_SETTINGS_FILE)))
}

/// Returns a command that reaches the HTTP port of `machine` with the certificate in `place`.
fn curl(place: &Path, machine: &Machine) -> Option<String> {
    let url = quote(&format!("https://{}/cluster", machine.https.first()?));
    let authority = word(&place.join("ca.crt"));
    // In this option, a bare colon begins a password.
    let certificate = quote(&place.join("client.crt").display().to_string().replace(':', "\\:"));
    let key = word(&place.join("client.key"));
    Some(format!("curl --cacert {authority} --cert {certificate} --key {key} {url}"))
}

fn init_line(folder: &Folder) -> String {
    if folder.path() == Path::new(folder::DEFAULT) {
        return "kv-server init".to_owned();
    }
    format!("kv-server init --dir {}", word(folder.path()))
}

fn scp_target(machine: &Machine) -> String {
    quote(&format!("root@{}:/etc/kv/", machine.address.host.bracketed()))
}

fn is_local(machines: &[Machine]) -> bool {
    machines.iter().all(|machine| machine.address.host.is_loopback())
}

/// Returns a path as a word of a shell command.
fn word(path: &Path) -> String {
    quote(&path.display().to_string())
}
