//! The directory of a cluster: its creation, further members and clients, a later backup, and the renewal of its certificates.

use std::fs::{self, File};
use std::iter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use ring::rand::{SecureRandom as _, SystemRandom};
use stanchion_tls::{Credential, Issuer, Purpose};

use crate::folder::{self, Draft, EXECUTABLE, PUBLIC, SECRET, read, read_credential, write};
use crate::member::{self, Member};
use crate::settings::{self, Backup};
use crate::steps;

/// Folder of the administrator.
pub(crate) const ADMIN: &str = "admin";
/// Folder with the folders of programs.
pub(crate) const CLIENTS: &str = "clients";
/// Script that installs the folders of the members.
pub(crate) const DEPLOY: &str = "deploy";
/// Period of a certificate. Apple's systems refuse servers with more than 825 days.
pub(crate) const DAYS: u64 = 730;
const PERIOD: Duration = Duration::from_secs(DAYS * 24 * 3600);
const AUTHORITY_PERIOD: Duration = Duration::from_secs(3650 * 24 * 3600);
/// Secrets of all members. Those of the backup are optional.
const SECRETS: [&str; 3] = ["root-password", "backup.keys", "backup.credentials"];
/// File of the administrator with further hosts for the certificates of the client port, one in each line.
const BALANCERS: &str = "load-balancers";

/// An open directory.
pub(crate) struct Cluster {
    dir: PathBuf,
    pub(crate) members: Vec<Member>,
    /// Signs for the client port.
    clients: Authority,
    /// Signs for the peer port, which has no access control.
    peers: Authority,
    /// Excludes other commands, which would write another list of members.
    _lock: File,
}

struct Authority {
    issuer: Issuer,
    /// Name of the file with its certificate.
    file: String,
    certificate: String,
    /// The other authorities that the administrator has put into this file.
    others: String,
}

impl Authority {
    fn open(admin: &Path, name: &str) -> Result<Authority> {
        const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
        const END: &str = "-----END CERTIFICATE-----";
        let (credential, file) = (read_credential(admin, name)?, format!("{name}.pem"));
        let path = admin.join(&file);
        let mut all = (credential.certificate.split(BEGIN).skip(1))
            .map(|rest| rest.split_once(END).map(|(body, _)| format!("{BEGIN}{body}{END}\n")))
            .collect::<Option<Vec<String>>>()
            .filter(|all| !all.is_empty())
            .with_context(|| format!("{}: expected complete certificates in PEM form", path.display()))?;
        let open = |text: &str| {
            Issuer::open(&Credential { certificate: text.to_owned(), key: credential.key.clone() })
        };
        // If none has this key, the first one gives the error.
        let certificate = all.remove(all.iter().position(|text| open(text).is_ok()).unwrap_or(0));
        let issuer = open(&certificate).with_context(|| format!("{} and {name}-key.pem", path.display()))?;
        Ok(Authority { issuer, file, certificate, others: all.concat() })
    }

    /// Issues a certificate in a new folder, and adds the authority's own.
    fn issue(&self, folder: &Draft, name: &str, subject: &str, purpose: Purpose<'_>) -> Result<()> {
        folder.write(&self.file, self.certificate.clone() + &self.others, PUBLIC)?;
        folder.write_credential(name, &self.issuer.issue(subject, purpose, PERIOD)?)
    }

    fn renewed(&self, file: &Path, further_hosts: &[String]) -> Result<String> {
        self.issuer.renew(&read(file)?, further_hosts, PERIOD).with_context(|| file.display().to_string())
    }
}

impl Cluster {
    /// Creates the directory with new authorities and secrets.
    pub(crate) fn create(
        dir: &Path,
        members: &[Member],
        backup: Option<&Backup>,
        balancers: &[String],
    ) -> Result<()> {
        member::check_distinct(members)?;
        ensure!(
            !folder::has_files(dir),
            "{} is not empty, and keys are never replaced. Choose another directory with --dir, or see the commands \
             for an existing cluster: stanchion init --help",
            dir.display()
        );
        ensure!(dir.file_name().is_some(), "--dir {}: write the name of a new directory", dir.display());
        let draft = Draft::new(dir)?;
        let admin = Draft::new(&draft.path().join(ADMIN))?;
        // A browser may know the authorities of several clusters, and tells them apart by name.
        let id = random_hex(4)?;
        for (name, port) in [("ca", "client"), ("peer-ca", "peer")] {
            let subject = format!("CN=Stanchion {port} CA {id}");
            admin.write_credential(name, &Issuer::generate(&subject, AUTHORITY_PERIOD)?)?;
        }
        let authority = Authority::open(admin.path(), "ca")?;
        authority.issue(&admin, "root", "CN=root", Purpose::Client)?;
        // The JSON API refuses a certificate with a common name.
        authority.issue(&admin, "browser", &format!("O=Stanchion console {id}"), Purpose::Client)?;
        admin.write("browser.p12", read_credential(admin.path(), "browser")?.to_pkcs12()?, SECRET)?;
        admin.write("root-password", random_hex(16)? + "\n", SECRET)?;
        if let Some(backup) = backup {
            admin.write("backup.keys", random_hex(32)? + "\n", SECRET)?;
            if let Some(credentials) = &backup.credentials {
                admin.write("backup.credentials", credentials, SECRET)?;
            }
        }
        admin.write("common.conf", settings::common(backup), PUBLIC)?;
        admin.write("members", member::list(members), PUBLIC)?;
        admin.write("env", settings::variables(&dir.join(ADMIN), members)?, PUBLIC)?;
        admin.write(BALANCERS, lines(balancers), PUBLIC)?;
        admin.finish()?;
        draft.write(DEPLOY, include_str!("deploy.sh"), EXECUTABLE)?;
        let cluster = Cluster::open(draft.path())?;
        members.iter().try_for_each(|member| cluster.write_member(member, ""))?;
        draft.finish()
    }

    pub(crate) fn open(dir: &Path) -> Result<Cluster> {
        let admin = dir.join(ADMIN);
        let lock =
            File::open(&admin).and_then(|folder| folder.lock().map(|()| folder)).with_context(|| {
                format!(
                    "name the directory that `stanchion init` has written with --dir: {}",
                    admin.display()
                )
            })?;
        let list = admin.join("members");
        Ok(Cluster {
            dir: dir.to_owned(),
            members: member::parse_list(&read(&list)?).with_context(|| list.display().to_string())?,
            clients: Authority::open(&admin, "ca")?,
            peers: Authority::open(&admin, "peer-ca")?,
            _lock: lock,
        })
    }

    /// Writes the folder of a program, and returns its path.
    pub(crate) fn add_client(&self, name: &str) -> Result<PathBuf> {
        let path = self.dir.join(CLIENTS).join(name);
        let folder = Draft::new(&path)?;
        self.clients.issue(&folder, "client", &format!("CN={name}"), Purpose::Client)?;
        folder.finish()?;
        Ok(path)
    }

    pub(crate) fn add_member(&mut self, member: &Member) -> Result<()> {
        self.check_folders()?;
        self.members.push(member.clone());
        member::check_distinct(&self.members)?;
        self.write_member(member, settings::JOINS)?;
        write(&self.dir.join(ADMIN).join("members"), member::list(&self.members), PUBLIC)?;
        self.distribute_list()
    }

    /// Gives all folders the secrets and settings of a backup. A second run completes an interrupted one.
    pub(crate) fn add_backup(&self, backup: &Backup) -> Result<()> {
        self.check_folders()?;
        let (admin, added) = (self.dir.join(ADMIN), backup.settings());
        let key = admin.join("backup.keys");
        let key = if key.exists() { read(&key)? } else { random_hex(32)? + "\n" };
        let secrets = [("backup.keys", Some(&key)), ("backup.credentials", backup.credentials.as_ref())];
        let machines = self.members.iter().map(|member| self.dir.join(&member.name).join("stanchion.conf"));

        // Nothing is written unless all folders permit it.
        let mut files = Vec::new();
        for file in iter::once(admin.join("common.conf")).chain(machines) {
            for (name, secret) in secrets.iter().filter_map(|(name, secret)| Some((name, (*secret)?))) {
                let path = file.with_file_name(name);
                ensure!(
                    !path.exists() || read(&path)? == *secret,
                    "{} has another secret, and keys are never replaced",
                    path.display()
                );
                files.push((path, secret.clone(), SECRET));
            }
            let text = read(&file)?;
            if !text.contains(&added) {
                ensure!(
                    !settings::has_backup(&text),
                    "{} has another backup. To change it, edit that file and those in /etc/stanchion on the machines",
                    file.display()
                );
                files.push((file, text + &added, PUBLIC));
            }
        }
        files.iter().try_for_each(|(file, content, mode)| write(file, content, *mode))
    }

    /// Renews the certificates of the authorities, the administrator, the listed members and the programs. Those of the
    /// client port also name the `added` load balancers. Returns the folders of the programs.
    pub(crate) fn renew(&self, added: &[String]) -> Result<Vec<PathBuf>> {
        self.check_folders()?;
        let (admin, programs) = (self.dir.join(ADMIN), self.programs()?);
        let machines = || self.members.iter().map(|member| self.dir.join(&member.name));
        let mut balancers = self.balancers()?;
        balancers.extend_from_slice(added);
        balancers.sort();
        balancers.dedup();
        let mut of_users = vec![admin.join("root.pem")];
        of_users.extend(programs.iter().map(|folder| folder.join("client.pem")));
        let of_clients: Vec<PathBuf> =
            machines().map(|folder| folder.join("server.pem")).chain(of_users.clone()).collect();
        let of_peers = machines().map(|folder| folder.join("peer.pem")).collect();

        // Nothing is written unless all certificates can be renewed.
        let mut files = vec![(admin.join(BALANCERS), lines(&balancers))];
        for file in of_users.iter().chain([&admin.join("browser.pem")]) {
            // The earlier certificate stays valid, and its revocation needs its serial number.
            let kept =
                (1..).map(|number| file.with_extension(format!("{number}.pem"))).find(|it| !it.exists());
            files.push((kept.expect("the numbers do not end"), read(file)?));
        }
        for (authority, certificates) in [(&self.clients, of_clients), (&self.peers, of_peers)] {
            let own =
                authority.issuer.renew(&authority.certificate, &[], AUTHORITY_PERIOD)? + &authority.others;
            files.push((admin.join(&authority.file), own.clone()));
            for file in certificates {
                files.push((file.with_file_name(&authority.file), own.clone()));
                let hosts = if file.ends_with("server.pem") { balancers.as_slice() } else { &[] };
                files.push((file.clone(), authority.renewed(&file, hosts)?));
            }
        }
        let certificate = self.clients.renewed(&admin.join("browser.pem"), &[])?;
        let browser = Credential { certificate, ..read_credential(&admin, "browser")? };
        let bundle =
            browser.to_pkcs12().with_context(|| admin.join("browser-key.pem").display().to_string())?;
        files.push((admin.join("browser.pem"), browser.certificate));

        files.iter().try_for_each(|(file, certificate)| write(file, certificate, PUBLIC))?;
        write(&admin.join("browser.p12"), bundle, SECRET)?;
        self.distribute_list()?;
        Ok(programs)
    }

    /// Writes the folder of a member, with `further` settings after its own.
    fn write_member(&self, member: &Member, further: &str) -> Result<()> {
        let (folder, admin) = (Draft::new(&self.dir.join(&member.name))?, self.dir.join(ADMIN));
        let own = [member.host.clone()];
        let mut hosts = [member.host.as_str(), "127.0.0.1", "localhost"].map(str::to_owned).to_vec();
        hosts.extend(self.balancers()?);
        // A common name would make the holder of this certificate a user.
        let subject = format!("O=Stanchion member,OU={}", member.name);
        self.clients.issue(&folder, "server", &subject, Purpose::Server(&hosts))?;
        self.peers.issue(&folder, "peer", &format!("CN={}", member.name), Purpose::Server(&own))?;
        let common = read(&admin.join("common.conf"))?;
        for secret in SECRETS.iter().filter(|secret| common.contains(&settings::installed(secret))) {
            folder.write(secret, read(&admin.join(secret))?, SECRET)?;
        }
        folder.write("stanchion.conf", settings::own(member) + further + &common, PUBLIC)?;
        folder.write("members", member::list(&self.members), PUBLIC)?;
        folder.write("install", include_str!("install.sh"), EXECUTABLE)?;
        folder.finish()
    }

    fn balancers(&self) -> Result<Vec<String>> {
        let file = self.dir.join(ADMIN).join(BALANCERS);
        let text = if file.exists() { read(&file)? } else { String::new() };
        let host = |word| member::host(word).map_err(|reason| anyhow!("{}: {reason}", file.display()));
        text.split_whitespace().map(host).collect()
    }

    /// Checks that each listed member has its folder, and that it is for the listed host.
    fn check_folders(&self) -> Result<()> {
        for member in &self.members {
            let folder = self.dir.join(&member.name);
            let add = steps::later(&self.dir, &format!("member {}={}", member.name, member.host));
            ensure!(
                folder.is_dir(),
                "{} is missing. Put it back, or delete its line in {} and run: {add}",
                folder.display(),
                self.dir.join(ADMIN).join("members").display()
            );
            ensure!(
                read(&folder.join("stanchion.conf"))?.contains(&member.peer_url()),
                "{} is for another host. Move it away, delete its line in {} and run: {add}",
                folder.display(),
                self.dir.join(ADMIN).join("members").display()
            );
        }
        Ok(())
    }

    /// Writes the list of members to their folders, and their endpoints to the administrator's variables. The scripts call
    /// each other, so all get the version of this program.
    fn distribute_list(&self) -> Result<()> {
        let admin = self.dir.join(ADMIN);
        for folder in self.members.iter().map(|member| self.dir.join(&member.name)) {
            write(&folder.join("members"), member::list(&self.members), PUBLIC)?;
            write(&folder.join("install"), include_str!("install.sh"), EXECUTABLE)?;
        }
        write(&self.dir.join(DEPLOY), include_str!("deploy.sh"), EXECUTABLE)?;
        write(&admin.join("env"), settings::variables(&admin, &self.members)?, PUBLIC)
    }

    /// Returns the folders of the programs in order.
    fn programs(&self) -> Result<Vec<PathBuf>> {
        let (parent, mut folders) = (self.dir.join(CLIENTS), Vec::new());
        if !parent.exists() {
            return Ok(folders);
        }
        for entry in fs::read_dir(&parent).with_context(|| format!("{} cannot be read", parent.display()))? {
            let entry = entry?;
            if entry.path().is_dir() && member::name(&entry.file_name().to_string_lossy()).is_ok() {
                folders.push(entry.path());
            }
        }
        folders.sort();
        Ok(folders)
    }
}

fn lines(words: &[String]) -> String {
    words.iter().flat_map(|word| [word.as_str(), "\n"]).collect()
}

fn random_hex(bytes: usize) -> Result<String> {
    let mut random = vec![0; bytes];
    SystemRandom::new().fill(&mut random).map_err(|_| anyhow!("the system gives no random numbers"))?;
    Ok(hex::encode(random))
}
