//! Tests of the commands on a temporary directory.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use stanchion_config::{Command, Config};
use stanchion_tls::{Acceptor, Connector, Settings};
use tempfile::TempDir;

const THREE: &str = "a=10.0.0.1 b=B.example c=10.0.0.3 --backup-to /mnt/backup";

fn init(parent: &TempDir, line: &str) -> Result<String, String> {
    let dir = format!("--dir={}/cluster", parent.path().display());
    let args: Vec<_> = line.split(' ').chain([dir.as_str()]).map(Into::into).collect();
    let init = crate::parse(&args).map_err(|error| error.to_string())?;
    crate::run(&init).map_err(|error| format!("{error:#}"))
}

fn created() -> (TempDir, PathBuf) {
    let parent = TempDir::new().unwrap();
    init(&parent, THREE).unwrap();
    let dir = parent.path().join("cluster");
    (parent, dir)
}

/// Returns all files below a folder with their contents.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => BTreeMap::from([(path.clone(), fs::read(path).unwrap())]),
    };
    fs::read_dir(folder).unwrap().flat_map(|entry| below(entry.unwrap().path())).collect()
}

fn is_secret(path: &Path) -> bool {
    ["-key.pem", "password", ".keys", ".credentials"].iter().any(|end| path.to_str().unwrap().ends_with(end))
}

/// Loads the settings of a member as the server does, with the files in its folder.
fn config(folder: &Path) -> Box<Config> {
    let text = fs::read_to_string(folder.join("stanchion.conf")).unwrap();
    let text = text.replace("/etc/stanchion", folder.to_str().unwrap());
    let text = text.replace("/var/lib/etcd", folder.to_str().unwrap());
    let variables: Vec<(String, String)> = (text.lines().filter(|line| !line.starts_with('#')))
        .filter_map(|line| line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
        .collect();
    for (_, file) in variables.iter().filter(|(name, _)| name.ends_with("_FILE")) {
        assert!(Path::new(file).exists(), "{file}");
    }
    let Command::Serve { config, notices } = stanchion_config::load(&[], &variables).unwrap() else {
        panic!()
    };
    assert!(notices.iter().all(|notice| !notice.message.contains("unrecognized")), "{notices:?}");
    config
}

/// Connects with the certificate `holder` of the directory. Returns the common name that the server sees.
async fn connect(server: &Settings, host: &str, dir: &Path, holder: &str) -> Result<Option<String>, ()> {
    let client = Settings {
        cert_file: dir.join(format!("{holder}.pem")),
        key_file: dir.join(format!("{holder}-key.pem")),
        trusted_ca_file: server.trusted_ca_file.clone(),
        ..Settings::default()
    };
    let (server, client) = (Acceptor::new(server.clone(), &["h2"]).unwrap(), Connector::new(client).unwrap());
    let (near, far) = tokio::io::duplex(1 << 16);
    let (accepted, connected) = tokio::join!(server.accept(near, None), client.connect(far, host));
    connected.map_err(drop)?;
    accepted.map(|accepted| accepted.common_name.as_deref().map(str::to_owned)).map_err(drop)
}

async fn check_ports(dir: &Path) {
    for (name, host) in [("a", "10.0.0.1"), ("b", "b.example"), ("c", "10.0.0.3")] {
        let config = config(&dir.join(name));
        let user = |name: &str| Ok(Some(name.to_owned()));
        for (holder, as_client, as_peer) in [
            ("admin/root", user("root"), Err(())),
            ("admin/browser", Ok(None), Err(())),
            ("clients/app/client", user("app"), Err(())),
            ("a/server", Ok(None), Err(())),
            ("a/peer", Err(()), user("a")),
        ] {
            assert_eq!(connect(&config.client_tls, host, dir, holder).await, as_client, "{holder} at {name}");
            assert_eq!(connect(&config.peer_tls, host, dir, holder).await, as_peer, "{holder} at {name}");
        }
        assert!(connect(&config.client_tls, "10.0.0.9", dir, "admin/root").await.is_err());
    }
}

#[tokio::test]
async fn only_members_reach_the_peer_port_before_and_after_a_renewal() {
    let (parent, dir) = created();
    init(&parent, "client app").unwrap();
    check_ports(&dir).await;
    let before = files(&dir);
    init(&parent, "renew").unwrap();
    check_ports(&dir).await;
    let mut after = files(&dir);
    for name in ["clients/app/client", "admin/root", "admin/browser"] {
        let [kept, own] = ["1.pem", "pem"].map(|end| dir.join(name).with_extension(end));
        assert_eq!(after.remove(&kept).as_ref(), Some(&before[&own]), "{name}");
    }
    assert!(before.keys().eq(after.keys()));
    for (path, content) in &before {
        let is_certificate =
            !is_secret(path) && path.extension().is_some_and(|end| end == "pem" || end == "p12");
        assert_eq!(after[path] != *content, is_certificate, "{}", path.display());
    }
    // Machines get the new files one after the other.
    for (path, content) in before.iter().filter(|(path, _)| path.starts_with(dir.join("a"))) {
        fs::write(path, content).unwrap();
    }
    check_ports(&dir).await;
}

#[tokio::test]
async fn members_may_have_ipv6_addresses() {
    let parent = TempDir::new().unwrap();
    init(&parent, "a=fd00::1").unwrap();
    init(&parent, "member b=[fd00::2]").unwrap();
    let dir = parent.path().join("cluster");
    let config = config(&dir.join("b"));
    assert_eq!(config.initial_cluster, "a=https://[fd00::1]:2380,b=https://[fd00::2]:2380");
    assert_eq!(connect(&config.peer_tls, "fd00::2", &dir, "a/peer").await, Ok(Some("a".to_owned())));
    assert_eq!(connect(&config.client_tls, "fd00::2", &dir, "admin/root").await, Ok(Some("root".to_owned())));
}

#[test]
fn secrets_are_private_and_authorities_stay_with_the_administrator() {
    let (_parent, dir) = created();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    let all = files(&dir);
    for path in all.keys().filter(|path| is_secret(path) || path.ends_with("browser.p12")) {
        assert_eq!(mode(path), 0o600, "{}", path.display());
    }
    for key in ["admin/ca-key.pem", "admin/peer-ca-key.pem", "admin/root-key.pem", "a/peer-key.pem"] {
        assert_eq!(all.values().filter(|content| **content == all[&dir.join(key)]).count(), 1, "{key}");
    }
    let (_other, other) = created();
    for secret in ["a/root-password", "a/backup.keys"] {
        assert_ne!(all[&dir.join(secret)], fs::read(other.join(secret)).unwrap());
    }
}

#[test]
fn a_further_member_gets_the_shared_settings_and_all_get_the_list() {
    let (parent, dir) = created();
    init(&parent, "member d=10.0.0.4").unwrap();
    let list =
        "a=https://10.0.0.1:2380,b=https://b.example:2380,c=https://10.0.0.3:2380,d=https://10.0.0.4:2380";
    for name in ["a", "b", "c", "d"] {
        let config = config(&dir.join(name));
        assert_eq!((config.name.as_str(), config.initial_cluster.as_str()), (name, list));
        assert!(config.auto_join && config.enable_console);
        assert_eq!(config.backup.unwrap().to, "/mnt/backup");
    }
    assert_eq!(fs::read(dir.join("d/backup.keys")).unwrap(), fs::read(dir.join("a/backup.keys")).unwrap());
    assert!(fs::read_to_string(dir.join("admin/env")).unwrap().contains("https://10.0.0.4:2379"));

    fs::write(dir.join("admin/members"), "# shorter\nd=https://10.0.0.4:2380\n").unwrap();
    init(&parent, "renew").unwrap();
    assert_eq!(config(&dir.join("d")).initial_cluster, "d=https://10.0.0.4:2380");
}

#[test]
fn members_get_the_credentials_of_a_bucket() {
    let parent = TempDir::new().unwrap();
    let file = parent.path().join("credentials");
    fs::write(&file, "AWS_REGION=eu-west-1\n").unwrap();
    let line = format!("a=a.example --backup-to=s3://b/f --backup-credentials-file={}", file.display());
    assert!(init(&parent, &line).unwrap().contains("--credentials-file /etc/stanchion/backup.credentials"));
    let copy = config(&parent.path().join("cluster/a")).backup.unwrap().credentials_file.unwrap();
    assert_eq!(fs::read(copy).unwrap(), fs::read(file).unwrap());
}

/// Returns the message of `deploy` after a change of a file.
fn refusal_of_deploy(file: &str, content: &str) -> String {
    let (_parent, dir) = created();
    fs::write(dir.join(file), content).unwrap();
    // `false` stands for ssh, so that the test reaches no machine.
    std::os::unix::fs::symlink("/bin/false", dir.join("ssh")).unwrap();
    let path = format!("{}:/usr/bin:/bin", dir.display());
    let output = std::process::Command::new("sh").arg(dir.join("deploy")).env("PATH", path).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn deploy_refuses_a_former_backup_key() {
    assert!(refusal_of_deploy("admin/backup.keys", "changed\n").contains("a/backup.keys differs"));
}

#[test]
fn deploy_refuses_a_former_list() {
    for list in ["a=https://10.0.0.9:2380\n", "a=https://10.0.0.1:2380\n"] {
        assert!(refusal_of_deploy("admin/members", list).contains("stanchion init renew"), "{list}");
    }
}

/// Functions that stand for the programs that need root or a network. Each machine is a folder below `machines`, and one without a folder
/// does not answer. `ssh` runs its command and the script `install` with the paths of that folder. A machine with the file
/// `alone` has an archive of its own. The host `m-10-0-0-1` has the address 10.0.0.1.
const MACHINES: &str = r#"
    root=
    id() { echo 0; }
    mountpoint() { [ -e "$root/mounted" ]; }
    find() { : >"$root/opened"; }
    sync() { :; }
    sleep() { :; }
    runuser() { shift 3 && { [ ! -e "$root/alone" ] || set -- "$1" "$2" "$3" "$4" "$5" "$root/.deploy" "$7"; } && "$@"; }
    hostname() { cat "$root/addresses" 2>/dev/null || echo "${root##*/} "; }
    getent() { echo "${2#*-} STREAM $2" | tr - .; }
    date() { cat "$root/clock" 2>/dev/null || command date "$@"; }
    install() { shift 4 && cp "$@"; }
    systemctl() { [ "$1" != is-active ] || cat "$root/state"; }
    sh() (script=$1 && shift && cd "${script%/*}" && eval "$(sed -e '/^cd /d' -e "$paths" install)")
    ssh() (
        while [ $# -gt 2 ]; do shift; done
        root=$MACHINES/$1
        [ -d "$root" ] || exit 255
        paths="s|/etc/|$root/etc/|g"
        eval "$(printf '%s\n' "$2" | sed "$paths")"
    )
    . "$0"
"#;

/// A directory of `init` with the machines 10.0.0.1 to 10.0.0.4, which have the package.
struct Site(TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(TempDir::new().unwrap());
        init(&site.0, "a=10.0.0.1 b=10.0.0.2 c=10.0.0.3").unwrap();
        (1..=4).for_each(|machine| site.renew(machine));
        site
    }

    fn folder(&self, file: &str) -> PathBuf {
        self.0.path().join("cluster").join(file)
    }

    fn machine(&self, number: u8) -> PathBuf {
        self.0.path().join(format!("machines/10.0.0.{number}"))
    }

    fn settings(&self, machine: u8) -> PathBuf {
        self.machine(machine).join("etc/stanchion/stanchion.conf")
    }

    /// Replaces a machine by a new one.
    fn renew(&self, machine: u8) {
        _ = fs::remove_dir_all(self.machine(machine));
        append(&self.settings(machine), "#ETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380\n");
        append(&self.machine(machine).join("state"), "active\n");
    }

    /// Runs `deploy`, and returns its output or its complaints.
    fn deploy(&self, names: &[&str]) -> Result<String, String> {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", MACHINES]).arg(self.folder("deploy")).args(names);
        let output = shell.env("MACHINES", self.0.path().join("machines")).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }
}

fn append(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, fs::read_to_string(file).unwrap_or_default() + text).unwrap();
}

const QUOTA: &str = "ETCD_QUOTA_BACKEND_BYTES=8GiB\n";

#[test]
fn a_new_machine_begins_only_with_the_settings_of_a_member() {
    let site = Site::new();
    site.deploy(&[]).unwrap();
    for machine in 1..=3 {
        append(&site.settings(machine), QUOTA);
        append(
            &site.settings(machine),
            &QUOTA.replace("=8GiB", ["=\"8GiB\"", " = '8GiB'"][usize::from(machine % 2)]),
        );
        append(&site.settings(machine), &format!("ETCD_LISTEN_METRICS_URLS=http://10.0.0.{machine}:2381\n"));
    }
    // A renewal keeps the changed settings.
    site.deploy(&[]).unwrap();
    assert!(fs::read_to_string(site.settings(1)).unwrap().contains(&format!("\n{QUOTA}")));

    // One machine is lost, one is replaced and one is added.
    fs::remove_dir_all(site.machine(1)).unwrap();
    site.renew(3);
    init(&site.0, "member d=10.0.0.4").unwrap();
    for (name, machine) in [("c", 3), ("d", 4)] {
        let before = files(&site.machine(machine));
        let refusal = site.deploy(&[name]).unwrap_err();
        assert!(
            refusal.contains(&format!("has:\n    {QUOTA}  Only {name} has:\n    nothing\n")),
            "{refusal}"
        );
        assert!(files(&site.machine(machine)) == before);
        append(&site.folder(name).join("stanchion.conf"), QUOTA);
        assert!(site.deploy(&[name]).unwrap().contains("is starting"));
    }
}

#[test]
fn removed_settings_and_those_of_the_unit_count_for_a_new_machine() {
    let site = Site::new();
    site.deploy(&["a"]).unwrap();
    append(
        &site.machine(1).join("etc/systemd/system/stanchion.service.d/own.conf"),
        &format!("Environment=\"ETCD_FORCE_NEW_CLUSTER=true\" {QUOTA}"),
    );
    append(&site.settings(1), "ETCD_AUTO_COMPACTION_RETENTION=\n");
    let expected =
        format!("has:\n    {QUOTA}  Only d has:\n    ETCD_AUTO_COMPACTION_RETENTION=1h\n  Correct");
    // The only member is one that leaves.
    let remove = ["--remove", "a=10.0.0.1"];
    init(&site.0, "member d=10.0.0.4").unwrap();
    fs::write(site.folder("admin/members"), "d=https://10.0.0.4:2380\n").unwrap();
    init(&site.0, "renew").unwrap();
    let refusal = site.deploy(&remove).unwrap_err();
    assert!(refusal.contains(&expected), "{refusal}");

    fs::remove_dir_all(site.machine(1)).unwrap();
    assert!(site.deploy(&remove).unwrap().contains("settings of the other members are unknown"));
}

#[test]
fn an_outdated_copy_of_the_directory_removes_no_member() {
    let site = Site::new();
    // The copy is from the time between a removal of d and its return.
    let three = fs::read(site.folder("admin/members")).unwrap();
    init(&site.0, "member d=10.0.0.4").unwrap();
    fs::write(site.folder("admin/members"), three).unwrap();
    fs::remove_dir_all(site.folder("d")).unwrap();
    init(&site.0, "renew").unwrap();
    let copy = files(&site.folder(""));
    site.deploy(&[]).unwrap();
    init(&site.0, "member d=10.0.0.4").unwrap();
    site.deploy(&[]).unwrap();
    fs::rename(site.folder(""), site.0.path().join("lost")).unwrap();
    for (file, content) in copy {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, content).unwrap();
    }
    init(&site.0, "renew").unwrap();
    let before = files(&site.0.path().join("machines"));
    let refusal = site.deploy(&[]).unwrap_err();
    assert_eq!(refusal.matches("would remove d=10.0.0.4 from").count(), 3, "{refusal}");
    assert!(files(&site.0.path().join("machines")) == before);

    // The remedy of the message.
    fs::create_dir(site.folder("d")).unwrap();
    for (file, content) in files(&site.machine(4).join("etc/stanchion")) {
        fs::write(site.folder("d").join(file.file_name().unwrap()), content).unwrap();
    }
    append(&site.folder("admin/members"), "d=https://10.0.0.4:2380\n");
    init(&site.0, "renew").unwrap();
    site.deploy(&[]).unwrap();
}

#[test]
fn a_machine_refuses_the_folder_for_another_address() {
    let site = Site::new();
    let addresses = site.machine(1).join("addresses");
    fs::write(&addresses, "10.0.0.11 fd00::1 \n").unwrap();
    let before = files(&site.machine(1));
    let refusal = site.deploy(&["a"]).unwrap_err();
    assert!(refusal.contains("a needs the address 10.0.0.1, and this machine has: 10.0.0.11"), "{refusal}");
    assert!(files(&site.machine(1)) == before);
    fs::write(&addresses, "10.0.0.11 10.0.0.1 \n").unwrap();
    site.deploy(&["a"]).unwrap();
}

#[test]
fn a_machine_refuses_the_folder_for_another_host_name() {
    let site = Site(TempDir::new().unwrap());
    init(&site.0, "a=m-10-0-0-1").unwrap();
    let machine = site.0.path().join("machines/m-10-0-0-1");
    append(&machine.join("etc/stanchion/stanchion.conf"), "");
    append(&machine.join("state"), "active\n");
    append(&machine.join("addresses"), "10.0.0.2 ");
    let before = files(&machine);
    let refusal = site.deploy(&[]).unwrap_err();
    assert!(
        refusal.contains("a needs the address of m-10-0-0-1, and this machine has: 10.0.0.2"),
        "{refusal}"
    );
    assert!(files(&machine) == before);
    append(&machine.join("addresses"), "10.0.0.1 ");
    site.deploy(&[]).unwrap();
}

#[test]
fn deploy_says_that_a_changed_file_does_not_change_the_password() {
    let site = Site::new();
    assert!(!site.deploy(&["a"]).unwrap().contains("password"));
    fs::write(site.folder("a/root-password"), "second\n").unwrap();
    assert!(site.deploy(&["a"]).unwrap().contains("run: stanchion ctl user passwd root"));
}

#[test]
fn deploy_names_a_stopped_member() {
    let site = Site::new();
    site.deploy(&["a"]).unwrap();
    assert!(!site.deploy(&["a"]).unwrap().contains("stopped"));
    fs::write(site.machine(1).join("state"), "inactive\n").unwrap();
    let complaint = site.deploy(&["a", "b"]).unwrap_err();
    assert!(complaint.contains("a is stopped") && complaint.contains("have not started: a."), "{complaint}");
}

#[test]
fn deploy_names_the_machine_with_another_archive() {
    let site = Site::new();
    let [shared, local] = ["shared", "local"].map(|name| site.0.path().join(name));
    for directory in [&shared, &local] {
        fs::create_dir(directory).unwrap();
    }
    init(&site.0, &format!("backup {}", shared.display())).unwrap();
    assert!(site.deploy(&[]).unwrap().contains("These members run: a b c"));
    append(&site.settings(2), &format!("ETCD_BACKUP_TO={}\n", local.display()));
    let complaint = site.deploy(&[]).unwrap_err();
    assert!(
        complaint.contains("local of b is another directory") && complaint.contains("not complete: b."),
        "{complaint}"
    );
    for name in ["a", "b"] {
        assert!(site.deploy(&[name]).unwrap_err().contains("not complete: b."), "{name}");
    }
}

#[test]
fn a_new_machine_with_another_archive_does_not_start() {
    let site = Site::new();
    let archive = site.0.path().join("archive");
    fs::create_dir(&archive).unwrap();
    init(&site.0, &format!("backup {}", archive.display())).unwrap();
    site.deploy(&[]).unwrap();
    // The first machine is replaced, and has an archive of its own.
    site.renew(1);
    append(&site.machine(1).join("mounted"), "");
    append(&site.machine(1).join("alone"), "");
    let before = files(&site.machine(1));
    for names in [&[][..], &["a"]] {
        let complaint = site.deploy(names).unwrap_err();
        assert!(complaint.contains("archive of a is another directory"), "{complaint}");
        assert!(files(&site.machine(1)) == before);
    }
}

#[test]
fn the_scripts_read_edited_files_as_the_programs_do() {
    let site = Site::new();
    let archive = site.0.path().join("archive");
    fs::create_dir(&archive).unwrap();
    init(&site.0, &format!("backup {}", archive.display())).unwrap();
    let edit = |file: &str, edit: &dyn Fn(String) -> String| {
        fs::write(site.folder(file), edit(fs::read_to_string(site.folder(file)).unwrap())).unwrap();
    };
    let spread = |text: String| text.lines().map(|line| format!("  {line} \r\n")).collect::<String>();
    edit("admin/members", &|text| format!("\u{feff}{}  # d=https://10.0.0.4:2380\n", spread(text)));
    for file in ["a/stanchion.conf", "b/stanchion.conf", "c/stanchion.conf"] {
        edit(file, &|text| spread(text + &format!("ETCD_BACKUP_TO=\"{}\"\n", archive.display())));
    }
    assert!(site.deploy(&[]).unwrap().contains("These members run: a b c\n"));
    assert!(archive.join(".deploy").exists());

    fs::copy(site.folder("admin/members"), site.machine(1).join("etc/stanchion/members")).unwrap();
    site.deploy(&[]).unwrap();
    edit("a/stanchion.conf", &|text| text.chars().flat_map(|letter| [letter, '\0']).collect());
    assert!(site.deploy(&[]).unwrap_err().contains("Save it as UTF-8"));
}

#[test]
fn install_opens_only_a_mounted_directory_for_the_backup() {
    let site = Site::new();
    let archive = site.0.path().join("archive");
    fs::create_dir(&archive).unwrap();
    init(&site.0, &format!("backup {}", archive.display())).unwrap();
    append(&site.machine(1).join("mounted"), "");
    site.deploy(&[]).unwrap();
    assert_eq!([1, 2].map(|machine| site.machine(machine).join("opened").exists()), [true, false]);
}

#[test]
fn only_the_named_members_are_removed() {
    let site = Site::new();
    site.deploy(&[]).unwrap();
    let remove = ["--remove", "b=10.0.0.2", "--remove", "c=10.0.0.3"];
    assert!(site.deploy(&remove).unwrap_err().contains("first delete the line of b"));
    fs::write(site.folder("admin/members"), "a=https://10.0.0.1:2380\n").unwrap();
    init(&site.0, "renew").unwrap();
    let before = files(&site.0.path().join("machines"));
    for (arguments, words) in [
        (&remove[..0], "with: --remove b=10.0.0.2 --remove c=10.0.0.3\n"),
        (&remove[..2], "with: --remove c=10.0.0.3\n"),
        (&["--remove", "b"], "needs a name and a host"),
        (&["--remove", "b=10.0.0.4"], "does not have the peer-ca.pem of this cluster"),
    ] {
        let refusal = site.deploy(arguments).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
        assert!(files(&site.0.path().join("machines")) == before);
    }
    // The majority includes b, and c is lost.
    fs::remove_dir_all(site.machine(3)).unwrap();
    assert!(site.deploy(&remove).unwrap().contains("c=10.0.0.3 has not got the new list"));
    for machine in [1, 2] {
        let list = fs::read_to_string(site.machine(machine).join("etc/stanchion/members")).unwrap();
        assert_eq!(list, "a=https://10.0.0.1:2380\n");
    }
    site.deploy(&[]).unwrap();
}

#[tokio::test]
async fn only_the_client_port_names_load_balancers() {
    let parent = TempDir::new().unwrap();
    for line in
        ["a=10.0.0.1 --load-balancer lb.example", "renew --load-balancer 10.0.0.50", "member b=10.0.0.2"]
    {
        init(&parent, line).unwrap();
    }
    let dir = parent.path().join("cluster");
    for config in ["a", "b"].map(|name| config(&dir.join(name))) {
        for host in ["lb.example", "10.0.0.50", "localhost"] {
            assert!(connect(&config.client_tls, host, &dir, "admin/root").await.is_ok(), "{host}");
            assert!(connect(&config.peer_tls, host, &dir, "a/peer").await.is_err(), "{host}");
        }
    }
}

#[tokio::test]
async fn a_second_authority_reaches_all_folders() {
    let ((parent, dir), (_other, other)) = (created(), created());
    let both = [&other, &dir].map(|dir| fs::read_to_string(dir.join("admin/ca.pem")).unwrap());
    fs::write(dir.join("admin/ca.pem"), both.join("# ours\n")).unwrap();
    for line in ["renew", "renew", "member d=10.0.0.4", "client app"] {
        init(&parent, line).unwrap();
    }
    check_ports(&dir).await;
    for (name, host) in [("a", "10.0.0.1"), ("d", "10.0.0.4")] {
        assert!(connect(&config(&dir.join(name)).client_tls, host, &other, "admin/root").await.is_ok());
    }
}

#[test]
fn the_names_of_a_certificate_change_only_on_request() {
    let site = Site::new();
    site.deploy(&["a"]).unwrap();
    let own = site.folder("a/server.pem");
    let installed = || fs::read(site.machine(1).join("etc/stanchion/server.pem")).unwrap();
    let former = installed();
    assert!(
        init(&site.0, "renew --load-balancer lb.example").unwrap().contains("deploy --replace server.pem\n")
    );
    site.deploy(&["--replace", "server.pem", "a"]).unwrap();
    let with_balancer = fs::read(&own).unwrap();
    assert_eq!(installed(), with_balancer);
    // An old copy of the directory lacks the load balancer.
    fs::write(&own, former).unwrap();
    assert!(site.deploy(&["a"]).unwrap_err().contains("with: --replace server.pem\n"));
    assert_eq!(installed(), with_balancer);
}

#[test]
fn a_machine_takes_only_certificates_that_are_valid_by_its_clock() {
    let site = Site::new();
    site.deploy(&[]).unwrap();
    init(&site.0, "renew").unwrap();
    for (clock, words) in [("20200101000000", "is not valid yet"), ("20991231000000", "has expired")] {
        fs::write(site.machine(1).join("clock"), clock).unwrap();
        let before = files(&site.machine(1));
        let refusal = site.deploy(&["a"]).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
        assert!(files(&site.machine(1)) == before);
    }
    fs::write(site.folder("b/peer.pem"), "").unwrap();
    assert!(site.deploy(&["b"]).unwrap_err().contains("peer.pem of b is no certificate"));
}

#[test]
fn certificates_that_were_changed_on_a_machine_stay() {
    let (site, other) = (Site::new(), Site::new());
    site.deploy(&[]).unwrap();
    let installed = |machine, file| site.machine(machine).join("etc/stanchion").join(file);
    append(&installed(1, "ca.pem"), &fs::read_to_string(other.folder("a/ca.pem")).unwrap());
    fs::copy(other.folder("b/ca.pem"), installed(2, "ca.pem")).unwrap();
    for file in ["server.pem", "server-key.pem"] {
        fs::copy(site.folder("a").join(file), installed(3, file)).unwrap();
    }
    fs::write(installed(3, "ca.pem"), "").unwrap();
    let changed = [(1, "ca.pem"), (2, "ca.pem"), (3, "server.pem")];
    let contents = || changed.map(|(machine, file)| fs::read(installed(machine, file)).unwrap());
    let before = contents();
    init(&site.0, "renew").unwrap();
    // No request installs a certificate for another key.
    let said = site.deploy(&["--replace", "server.pem"]).unwrap_err();
    assert_eq!(said.matches("is NOT renewed").count(), 3, "{said}");
    assert!(contents() == before);
    for (machine, name) in [(1, "a"), (2, "b"), (3, "c")] {
        for file in ["ca.pem", "peer-ca.pem", "server.pem", "peer.pem"] {
            let is_renewed = fs::read(installed(machine, file)).unwrap()
                == fs::read(site.folder(name).join(file)).unwrap();
            assert_eq!(is_renewed, !changed.contains(&(machine, file)), "{name}/{file}");
        }
    }
}

#[test]
fn install_names_each_file_with_former_settings() {
    let site = Site::new();
    let etc = site.machine(1).join("etc");
    append(&etc.join("systemd/system/stanchion.service.d/memory.conf"), "[Service]\nMemoryMax=8G\n");
    for (file, text) in [
        ("stanchion/stanchion.conf", QUOTA),
        ("stanchion/replaced-etcd.conf", QUOTA),
        ("systemd/system/etcd.service", "[Service]\n"),
        ("systemd/system/etcd.service.d/quota.conf", "Environment=\"ETCD_QUOTA_BACKEND_BYTES=1000\"\n"),
        ("systemd/system/etcd.service.d/file.conf", "EnvironmentFile=/etc/default/etcd\n"),
        ("systemd/system/stanchion.service.d/flags.conf", "ExecStart=\n"),
        ("systemd/system/stanchion.service.d/refused.conf", "AssertPathExists=!/refused.conf\n"),
    ] {
        append(&etc.join(file), text);
        let refusal = site.deploy(&["a"]).unwrap_err();
        assert!(refusal.contains(&format!("away: {}\n", etc.join(file).display())), "{refusal}");
        assert!(!etc.join("stanchion/peer-key.pem").exists());
        fs::remove_file(etc.join(file)).unwrap();
    }
    // The manual tells to erase this folder on a machine that has left.
    fs::remove_dir_all(etc.join("stanchion")).unwrap();
    assert!(site.deploy(&["a"]).unwrap().contains("a is starting"));
}

#[test]
fn a_later_backup_reaches_all_machines_and_keeps_their_settings() {
    let site = Site::new();
    site.deploy(&[]).unwrap();
    let archive = site.0.path().join("archive");
    let line = format!("backup {}", archive.display());
    init(&site.0, &line).unwrap();
    let before = files(&site.folder(""));
    init(&site.0, &line).unwrap();
    assert!(files(&site.folder("")) == before);
    assert!(site.deploy(&[]).unwrap_err().contains("archive is missing"));

    fs::create_dir(&archive).unwrap();
    append(&site.settings(1), "ETCD_LOG_LEVEL=debug");
    assert_eq!(site.deploy(&[]).unwrap().matches("has the settings of the backup").count(), 3);
    init(&site.0, "member d=10.0.0.4").unwrap();
    site.deploy(&[]).unwrap();
    for machine in 1..=4 {
        let folder = site.machine(machine).join("etc/stanchion");
        assert_eq!(Path::new(&config(&folder).backup.unwrap().to), archive);
        assert_eq!(fs::read(folder.join("backup.keys")).unwrap(), before[&site.folder("admin/backup.keys")]);
        let text = fs::read_to_string(site.settings(machine)).unwrap();
        assert_eq!(text.matches("ETCD_BACKUP_TO").count(), 1);
        assert_eq!(text.contains("\nETCD_LOG_LEVEL=debug\n"), machine == 1);
    }

    fs::write(site.machine(2).join("etc/stanchion/backup.keys"), "changed\n").unwrap();
    assert!(site.deploy(&["b"]).unwrap().contains("backup.keys differs from the folder of b"));
}

#[test]
fn only_the_first_members_may_found_a_cluster() {
    let (parent, dir) = created();
    init(&parent, "member d=10.0.0.4").unwrap();
    let joins = |name: &str| {
        let settings = fs::read_to_string(dir.join(name).join("stanchion.conf")).unwrap();
        settings.lines().any(|line| line == "ETCD_INITIAL_CLUSTER_STATE=existing")
    };
    assert!(joins("d") && !joins("a"));
}

#[test]
fn a_refused_command_changes_nothing() {
    let (parent, dir) = created();
    init(&parent, "client app").unwrap();
    fs::copy(dir.join("a/server.pem"), dir.join("c/peer.pem")).unwrap();
    let before = files(parent.path());
    for (line, words) in [
        (THREE, "never replaced"),
        ("client app", "never replaced"),
        ("client ../a", "a name has"),
        ("member A=10.0.0.9", "two members have the name"),
        ("member d=10.0.0.1", "a and d have the host"),
        ("--backup-to /mnt/other renew", "only for a new cluster"),
        ("backup /mnt/other", "has another backup"),
        ("renew", "c/peer.pem"),
    ] {
        let refusal = init(&parent, line).unwrap_err();
        assert!(refusal.contains(words), "{line}: {refusal}");
        assert!(files(parent.path()) == before, "{line}");
    }
}

#[test]
fn a_host_cannot_be_changed_in_the_list() {
    let (parent, dir) = created();
    fs::write(dir.join("admin/members"), "a=https://10.0.0.9:2380\n").unwrap();
    assert!(init(&parent, "renew").unwrap_err().contains("stanchion init member a=10.0.0.9"));
}

#[test]
fn advised_commands_name_another_directory() {
    let parent = TempDir::new().unwrap();
    let steps = init(&parent, "a=10.0.0.1").unwrap();
    let dir = parent.path().join("cluster");
    fs::remove_dir_all(dir.join("a")).unwrap();
    let text = steps + &init(&parent, "renew").unwrap_err();
    for words in ["backup URL", "renew", "member a=10.0.0.1"] {
        assert!(text.contains(&format!("stanchion init {words} --dir {}", dir.display())), "{text}");
    }
    assert_eq!(crate::steps::later(Path::new("cluster"), "renew"), "stanchion init renew");
}

#[test]
fn mistakes_are_named_before_a_file_is_written() {
    let parent = TempDir::new().unwrap();
    for (line, words) in [
        ("10.0.0.1", "such as a=10.0.0.1"),
        ("a=10.0.0.1,b=10.0.0.2", "not commas"),
        ("a=https://10.0.0.1", "without scheme and port"),
        ("a=10.0.0.1:2380", "without scheme and port"),
        ("a=10.0.0.256", "neither an IP address"),
        ("a=", "neither an IP address"),
        ("a=-oProxy", "neither an IP address"),
        ("a=0.0.0.0", "no address of one machine"),
        ("admin=10.0.0.1", "another folder"),
        ("deploy=10.0.0.1", "another folder"),
        ("=10.0.0.1", "a name has"),
        ("a=10.0.0.1 a=10.0.0.2", "two members"),
        ("a=10.0.0.1 b=fd00::2", "a has an IPv4 address and b an IPv6 address"),
        ("a=127.0.0.1 b=10.0.0.2", "a has a loopback address"),
        ("a=10.0.0.1 --backup-to backup", "absolute path"),
        ("a=10.0.0.1 --backup-to /etc/backup", "cannot write below"),
        ("a=10.0.0.1 --backup-to /mnt/a\nb", "control characters"),
        ("a=10.0.0.1 --backup-to s3://bucket", "needs --backup-credentials-file"),
        ("client app", "with --dir"),
    ] {
        let refusal = init(&parent, line).unwrap_err();
        assert!(refusal.contains(words), "{line}: {refusal}");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0, "{line}");
    }
}
