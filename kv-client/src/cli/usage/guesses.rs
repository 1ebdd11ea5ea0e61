//! Commands and options that people know from etcdctl, Consul, redis-cli and the shell, and their equivalents here.

/// Words with one meaning.
pub(super) struct Guess {
    /// Commands after which they have this meaning; all if it is empty.
    after: &'static [&'static str],
    /// Words in lower case, without leading hyphens, and with spaces between them.
    words: &'static str,
    pub(super) tip: &'static str,
}

const fn guess(after: &'static [&'static str], words: &'static str, tip: &'static str) -> Guess {
    Guess { after, words, tip }
}

/// Returns the first tip of a table for a word after the command `path`.
pub(super) fn tip(table: &[Guess], path: &str, word: &str) -> Option<String> {
    let mut guesses = table.iter().filter(|guess| guess.after.is_empty() || guess.after.contains(&path));
    let guess = guesses.find(|guess| guess.words.split(' ').any(|known| known.eq_ignore_ascii_case(word)))?;
    Some(guess.tip.to_owned())
}

/// Commands of `kv-server` that can mean nothing else.
pub(super) const SERVER_COMMANDS: &[&str] = &[
    "dev",
    "run",
    "init",
    "etcd",
    "inspect",
    "verify",
    "recover",
    "set-aside",
    "start-over",
    "hand-back",
    "keygen",
];

pub(super) const COMMANDS: &[Guess] = &[
    guess(&[], "rm remove unset unlink erase hdel getdel", "`kv-client delete KEY` removes a key"),
    guess(
        &[],
        "rmdir flushall flushdb flush clear purge",
        "`kv-client delete --help` shows how to remove a range of keys",
    ),
    guess(&[], "read cat show fetch hget", "`kv-client get KEY` prints a value"),
    guess(&[], "exists", "`kv-client get KEY` exits with code 3 if the key does not exist"),
    guess(&[], "write add create insert update hset", "`kv-client put KEY VALUE` sets a key"),
    guess(&[], "setnx mk", "`kv-client cas KEY --absent VALUE` sets a key that does not exist"),
    guess(&[], "getset append swap", "`kv-client cas KEY EXPECT NEW` replaces a value that you have read"),
    guess(&[], "setex psetex", "`kv-client put KEY VALUE --ttl 30s` sets a key that expires"),
    guess(&[], "pexpire expireat pexpireat getex touch", "`kv-client expire KEY 30s` gives a key a new TTL"),
    guess(&[], "pttl expiretime", "`kv-client ttl KEY` prints the time that a key has left"),
    guess(
        &[],
        "inc increment incrby decr decrby decrement",
        "`incr KEY [BY]` adds to a number; BY may be negative",
    ),
    guess(
        &[],
        "keys scan range dir tree find search hgetall",
        "`kv-client list PREFIX` lists keys, and --values adds their values",
    ),
    guess(&[], "dbsize count", "`kv-client list --count` counts keys"),
    guess(
        &[],
        "mget mset",
        "`kv-client batch` reads and writes many keys, and `kv-client txn` does so atomically",
    ),
    guess(&[], "multi exec transaction", "`kv-client txn` changes several keys atomically"),
    guess(
        &[],
        "subscribe psubscribe publish monitor tail",
        "`kv-client watch PREFIX` prints changes as they happen",
    ),
    guess(
        &[],
        "backup save bgsave dump",
        "`kv-client snapshot save FILE` saves the store, `kv-client export` writes keys as text, and \
         `kv-server backup list` shows the automatic backups",
    ),
    guess(
        &[],
        "restore load",
        "`kv-server restore FILE` creates a cluster from a snapshot, and `kv-client import FILE` puts \
         the keys of an export",
    ),
    guess(
        &[],
        "info stats endpoint cluster alarm operator",
        "`kv-client status` shows the state of every node, and `kv-client health` checks one",
    ),
    guess(&[], "ping", "`kv-client health` checks a node"),
    guess(
        &[],
        "check benchmark",
        "`kv-client status --check` checks the cluster, and `kv-client bench` measures it",
    ),
    guess(
        &[],
        "members nodes peers join leave",
        "`kv-client member list` shows the members, and `kv-client member --help` how to change them",
    ),
    guess(&[], "move-leader failover", "`kv-client leader move` moves the leadership"),
    guess(&[], "make-mirror replicaof slaveof", "`kv-client follow` keeps a copy of another cluster"),
    guess(&[], "compact compaction defrag", "the store compacts its history and reuses its space by itself"),
    guess(&[], "session", "`kv-client lease` manages keys that expire together"),
    guess(&[], "unlock", "a lock is released when its `kv-client lock` ends"),
    guess(
        &[],
        "acl login",
        "`kv-client user` and `kv-client role` manage access; a user logs in with --key-file FILE",
    ),
    guess(&[], "select", "there is one space of keys; prefixes such as `app/` divide it"),
    guess(&[], "kv", "leave out `kv`, as in `kv-client get KEY`"),
    guess(&[], "start serve server agent", "`kv-server dev` runs a cluster on this machine"),
];

pub(super) const SUBCOMMANDS: &[Guess] = &[
    guess(&["snapshot"], "restore load", "`kv-server restore FILE` creates a cluster from a snapshot"),
    guess(&["snapshot"], "status inspect verify info", "`kv-server verify FILE` checks a snapshot"),
    guess(&["snapshot"], "list ls", "`kv-server backup list` shows the automatic backups"),
    guess(&["snapshot"], "create take", "`kv-client snapshot save FILE` saves a snapshot"),
    guess(
        &["lease"],
        "keep-alive keepalive refresh",
        "`kv-client lease renew ID --keep` keeps a lease alive",
    ),
    guess(&["lease"], "timetolive ttl get info", "`kv-client lease show ID` shows the time that is left"),
    guess(&["lease"], "create add new", "`kv-client lease grant TTL` creates a lease"),
    guess(&["leader", "member"], "status show get", "`kv-client status` shows the members and the leader"),
    guess(&["member"], "rm del delete", "the command is `remove`"),
    guess(&["user", "role"], "rm del remove", "the command is `delete`"),
    guess(&["user", "role", "member"], "create new", "the command is `add`"),
    guess(&["user", "role", "member", "lease", "flow"], "ls", "the command is `list`"),
    guess(
        &["key"],
        "get put set list ls delete del",
        "`key` is about encryption; for data, leave it out, as in `kv-client get KEY`",
    ),
];

pub(super) const OPTIONS: &[Guess] = &[
    guess(
        &["put"],
        "file f from-file value-file input i stdin x",
        "`kv-client put KEY @FILE` reads the value from a file, and `kv-client put KEY -` from stdin",
    ),
    guess(
        &["cas", "flow start"],
        "file f from-file value-file input i stdin x",
        "in the place of the value, `@FILE` reads a file, and `-` reads stdin",
    ),
    guess(
        &["import", "txn", "batch"],
        "file f from-file input i stdin interactive",
        "name the file without an option; `-` reads stdin",
    ),
    guess(&["status"], "include", "`status --check` includes the backups and a standby by itself"),
    guess(&["put"], "key value data d", "the form is `kv-client put KEY VALUE`"),
    guess(&["get", "delete", "history"], "key", "name the key without an option"),
    guess(&["put"], "ex px expire expires", "`kv-client put KEY VALUE --ttl 30s` sets a key that expires"),
    guess(
        &["put"],
        "nx absent if-not-exists",
        "`kv-client cas KEY --absent VALUE` sets a key that does not exist",
    ),
    guess(
        &["put"],
        "xx cas modify-index rev swap-with-value",
        "`kv-client cas KEY --rev N VALUE` sets a key that has not changed",
    ),
    guess(&["cas"], "ex px expire expires", "the option is `--ttl`"),
    guess(&["put"], "ignore-lease keepttl keep-ttl", "the option is `--keep-lease`"),
    guess(
        &["cas"],
        "keep-lease ignore-lease keepttl keep-ttl",
        "`cas` keeps the TTL or lease without an option",
    ),
    guess(&["put"], "acquire release session", "`kv-client lock NAME` holds a lock"),
    guess(&["put", "delete"], "prev-kv", "`kv-client history KEY` shows earlier values"),
    guess(
        &["get"],
        "prefix recurse recursive r all limit",
        "`kv-client list PREFIX --values` prints several keys",
    ),
    guess(&["get", "list"], "keys keys-only", "`kv-client list PREFIX` prints only keys"),
    guess(&["get", "list"], "count count-only", "`kv-client list PREFIX --count` counts keys"),
    guess(&["get", "list"], "from from-key", "`kv-client list --from KEY` lists the keys from this one on"),
    guess(&["get"], "print-value-only", "`kv-client get KEY` prints only the value"),
    guess(&["get", "list"], "detailed", "`--output json` adds the revisions and the lease"),
    guess(&["get", "list"], "stale", "the option is `--consistency stale`"),
    guess(
        &["list", "watch", "export"],
        "recurse recursive r all a",
        "a prefix selects all keys that begin with it, without an option",
    ),
    guess(
        &["delete"],
        "recurse recursive r rf",
        "`kv-client delete --prefix PREFIX` removes all keys that begin with PREFIX",
    ),
    guess(&["delete"], "all from-key", "`kv-client delete --help` shows how to remove a range of keys"),
    guess(&["delete"], "dry-run", "`kv-client list PREFIX` shows the keys without removing them"),
    guess(&["watch"], "rev", "`--after REVISION` begins with the changes after that revision"),
    guess(&["watch"], "prev-kv", "the option is `--previous`"),
    guess(&["member add", "member update"], "peer-urls", "give the address as HOST:PORT, without an option"),
    guess(&["export"], "o out", "`--file FILE` names the file to write"),
    guess(
        &["import", "export"],
        "json yaml csv env toml",
        "`--format` names the format of the file, as in `--format json`",
    ),
    guess(&[], "json write-out w wjson o ojson format", "`--output json` prints JSON"),
    guess(&[], "scan pattern", "`kv-client list PREFIX` lists keys"),
    guess(
        &[],
        "endpoint host port p u url addr address http-addr server",
        "`--endpoints HOST:PORT` names a node by its UDP port",
    ),
    guess(&[], "dial-timeout command-timeout", "the option is `--timeout`"),
    guess(
        &[],
        "cacert cert ca-file tls user password pass token",
        "`--key-file FILE` encrypts the traffic and identifies the user; certificates, passwords and \
         tokens are for the HTTP port",
    ),
    guess(&[], "debug", "the option is `--verbose`"),
];
