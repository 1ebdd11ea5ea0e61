//! `kv-server init`: writes the settings, keys and certificates of a cluster, in a folder for each machine and one for
//! the administrator. It contacts no machine.
//!
//! These folders are its only state: later runs read them to add a machine or a client, or to renew the certificates.

mod authority;
mod backups;
mod folder;
mod host;
mod machine;
mod next_steps;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use rpc_core::runtime::Runtime;

use self::authority::{Authority, Role, Validity};
use self::backups::{BackupArgs, CREDENTIALS};
use self::folder::{ADMIN, CLIENTS, Draft, Folder};
use self::host::{Address, Host};
use self::machine::{CLIENT_SETTINGS_FILE, HTTP_PORT_DEFAULT, Machine, Members, SETTINGS_FILE};
use super::keygen;
use crate::credentials::text_file::Content::{Public, Secret};
use crate::process::exit::Exit;
use crate::process::output::print;
use crate::process::runtime;

/// Flags of `kv-server init`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Names or IP addresses at which the machines reach each other, with a UDP port if it is not 7301
    #[arg(
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        required_unless_present_any = ["client", "renew"],
        conflicts_with_all = ["client", "renew"]
    )]
    hosts: Vec<Address>,
    /// Directory for all files of the cluster
    #[arg(long, value_name = "DIR", default_value = folder::DEFAULT)]
    dir: PathBuf,
    /// Write directories for more machines of the cluster in --dir
    #[arg(long, conflicts_with_all = ["client", "renew"])]
    add: bool,
    /// Issue a certificate with which the user NAME reaches the HTTP ports
    #[arg(long, value_name = "NAME", value_parser = client_name, conflicts_with = "renew")]
    client: Option<String>,
    /// Issue new certificates for all machines and clients in --dir. The keys stay, and the old certificates are kept
    #[arg(long)]
    renew: bool,
    /// Another name or IP address for the certificates of all machines, such as that of a load balancer. Later, with --renew
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with = "client")]
    tls_name: Vec<Host>,
    /// TCP port for HTTPS and etcd clients [default: 2379; with --add, the last machine's port]
    #[arg(
        long,
        value_name = "PORT",
        value_parser = clap::value_parser!(u16).range(1..),
        conflicts_with_all = ["client", "renew"]
    )]
    http_port: Option<u16>,
    /// Days for which new certificates are valid
    #[arg(long, value_name = "N", default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
    #[command(flatten)]
    backups: BackupArgs,
}

/// Writes the files, and prints what to do with them.
pub(crate) fn init(args: InitArgs) -> Result<(), Exit> {
    let report = runtime::run(async |runtime| {
        let validity = Validity::from_now(&runtime, args.days);
        match &args.client {
            Some(name) => add_client(&runtime, &args.dir, name, validity),
            None if args.renew => renew(&runtime, &args, validity),
            None if args.add => add_machines(&runtime, &args, validity),
            None => create(&runtime, &args, validity),
        }
    })?;
    print(&report)
}

fn create(runtime: &Runtime, args: &InitArgs, validity: Validity) -> Result<String, Exit> {
    let backups = args.backups.read()?;
    let mut members = Members::default();
    members.backups.clone_from(&backups);
    let machines = members.add(&args.hosts, args.http_port.unwrap_or(HTTP_PORT_DEFAULT))?;
    let folder = Folder::create(&args.dir)?;
    let (authority, authority_key) = Authority::create(runtime)?;
    let shared = Shared {
        cluster_key: keygen::random(runtime).to_text(),
        backup_key: keygen::random(runtime).to_text(),
        backup_credentials: backups.and_then(|backups| backups.credentials),
        tls_names: args.tls_name.clone(),
        authority,
    };
    let mut drafts = Vec::new();
    for machine in &machines {
        drafts.push(shared.machine_folder(machine, &members, validity)?);
    }
    let mut admin =
        certified_folder(&shared.authority, Path::new(ADMIN), Role::Client(ADMIN_USER), validity)?;
    admin.add(CLIENT_SETTINGS_FILE, members.client_settings(), Public);
    admin.add(CLUSTER_KEY, shared.cluster_key, Secret);
    admin.add(BACKUP_KEY, shared.backup_key, Secret);
    if let Some(credentials) = shared.backup_credentials {
        admin.add(CREDENTIALS, credentials, Secret);
    }
    admin.add(AUTHORITY_KEY, authority_key, Secret);
    drafts.push(admin);
    folder.add(&drafts)?;
    folder.add_tls_names(&args.tls_name)?;
    Ok(next_steps::created(&folder, &machines, validity))
}

fn add_machines(runtime: &Runtime, args: &InitArgs, validity: Validity) -> Result<String, Exit> {
    if !args.tls_name.is_empty() {
        return Err(Exit::Arguments("--tls-name is for all machines: pass it to `init --renew`".to_owned()));
    }
    let folder = Folder::open(&args.dir)?;
    let mut members = Members::read(&folder)?;
    let http_port = args.http_port.unwrap_or_else(|| members.last_http_port());
    let machines = members.add(&args.hosts, http_port)?;
    let credentials = Path::new(ADMIN).join(CREDENTIALS);
    let read_credentials = || folder.parse(&credentials, Secret, |text| Ok(text.to_owned()));
    let shared = Shared {
        backup_credentials: folder.path().join(&credentials).exists().then(read_credentials).transpose()?,
        cluster_key: folder.read_key(&Path::new(ADMIN).join(CLUSTER_KEY))?,
        backup_key: folder.read_key(&Path::new(ADMIN).join(BACKUP_KEY))?,
        tls_names: folder.tls_names()?,
        authority: read_authority(runtime, &folder)?,
    };
    let mut drafts = Vec::new();
    for machine in &machines {
        drafts.push(shared.machine_folder(machine, &members, validity)?);
    }
    folder.add(&drafts)?;
    Ok(next_steps::added(&folder, &machines, validity))
}

fn add_client(runtime: &Runtime, dir: &Path, name: &str, validity: Validity) -> Result<String, Exit> {
    let folder = Folder::open(dir)?;
    let authority = read_authority(runtime, &folder)?;
    let place = Path::new(CLIENTS).join(name);
    // The machines only serve as an example in the report, so their folders may be gone.
    let members = Members::read(&folder).unwrap_or_default();
    folder.add(&[certified_folder(&authority, &place, Role::Client(name), validity)?])?;
    Ok(next_steps::client_added(&folder, &place, name, members.machines().first(), validity))
}

fn renew(runtime: &Runtime, args: &InitArgs, validity: Validity) -> Result<String, Exit> {
    let folder = Folder::open(&args.dir)?;
    let authority = read_authority(runtime, &folder)?;
    let members = Members::read(&folder)?;
    let clients = folder.subfolders(Path::new(CLIENTS))?;
    let tls_names = [folder.tls_names()?, args.tls_name.clone()].concat();

    // All certificates are issued before the first one is replaced, so that a wrong file changes nothing.
    let mut certificates = Vec::new();
    let mut issue = |place: &Path, role: Role<'_>| {
        let key = folder.parse(&place.join(role.key_file()), Secret, authority::parse_key)?;
        certificates.push((place.join(role.certificate_file()), authority.sign(&key, role, validity)?));
        Ok::<_, Exit>(())
    };
    for machine in members.machines() {
        issue(Path::new(&machine.folder), Role::Server(&machine.certified_hosts(&tls_names)))?;
    }
    issue(Path::new(ADMIN), Role::Client(ADMIN_USER))?;
    for name in &clients {
        issue(&Path::new(CLIENTS).join(name), Role::Client(name))?;
    }
    folder.add_tls_names(&args.tls_name)?;
    let kept = folder.replace(&certificates, runtime.wall_ms())?;
    Ok(next_steps::renewed(&folder, members.machines(), &clients, &kept, validity))
}

/// Material that the folders of all machines are made of.
struct Shared {
    cluster_key: String,
    backup_key: String,
    backup_credentials: Option<String>,
    tls_names: Vec<Host>,
    authority: Authority,
}

impl Shared {
    fn machine_folder(
        &self,
        machine: &Machine,
        members: &Members,
        validity: Validity,
    ) -> Result<Draft, Exit> {
        let role = Role::Server(&machine.certified_hosts(&self.tls_names));
        let mut draft = certified_folder(&self.authority, Path::new(&machine.folder), role, validity)?;
        draft.add(SETTINGS_FILE, members.settings_of(machine), Public);
        // In /etc/kv, this lets root use kv-client on the machine without flags.
        draft.add(CLIENT_SETTINGS_FILE, members.client_settings(), Public);
        draft.add(CLUSTER_KEY, self.cluster_key.clone(), Secret);
        draft.add(BACKUP_KEY, self.backup_key.clone(), Secret);
        if let Some(credentials) = &self.backup_credentials {
            draft.add(CREDENTIALS, credentials.clone(), Secret);
        }
        Ok(draft)
    }
}

/// Returns a folder with a new key, its certificate, and the certificate of the authority.
fn certified_folder(
    authority: &Authority,
    place: &Path,
    role: Role<'_>,
    validity: Validity,
) -> Result<Draft, Exit> {
    let key = authority::new_key()?;
    let mut draft = Draft::new(place);
    draft.add(AUTHORITY_CERTIFICATE, authority.certificate().to_owned(), Public);
    draft.add(role.certificate_file(), authority.sign(&key, role, validity)?, Public);
    draft.add(role.key_file(), key.serialize_pem(), Secret);
    Ok(draft)
}

fn read_authority(runtime: &Runtime, folder: &Folder) -> Result<Authority, Exit> {
    let admin = Path::new(ADMIN);
    let key = folder.parse(&admin.join(AUTHORITY_KEY), Secret, authority::parse_key)?;
    folder.parse(&admin.join(AUTHORITY_CERTIFICATE), Public, |text| Authority::of(runtime, text, key))
}

/// Parses the name of a user, which is also that of a folder.
fn client_name(text: &str) -> anyhow::Result<String> {
    // This is the limit of a common name in RFC 5280.
    ensure!((1..=64).contains(&text.chars().count()), "must have 1 to 64 characters");
    ensure!(!text.starts_with(['.', '-']), "must not begin with a dot or a hyphen");
    let is_refused =
        |character: char| character == '/' || character.is_control() || character.is_whitespace();
    ensure!(!text.contains(is_refused), "must not have slashes, spaces or control characters");
    Ok(text.to_owned())
}

const CLUSTER_KEY: &str = "cluster.key";
const BACKUP_KEY: &str = "backup.key";
const AUTHORITY_KEY: &str = "ca.key";
const AUTHORITY_CERTIFICATE: &str = "ca.crt";
/// User in the administrator's certificate.
const ADMIN_USER: &str = "root";
