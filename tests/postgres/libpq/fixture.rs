//! Two servers, and the two clients whose sessions on them are compared.

use super::authority::{Certified, INTERMEDIATE, SERVER};
use quorumlock::postgres::Locks;
use quorumlock_masters::Postgres;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Makes a test act as our client. A process is needed to have an environment of its own.
const CHILD: &str = "QUORUMLOCK_TEST_CONNINFO";

const SESSION: &str = "SELECT concat_ws(' ', current_setting('cluster_name'), datname, usename) \
    FROM pg_stat_activity WHERE pid =";

pub(super) struct Fixture {
    servers: [Postgres; 2],
    folder: TempDir,
    /// The operating system's user.
    login: String,
}

impl Fixture {
    /// The servers `a` and `b`. Only `a` has TLS, and there `carol` and `template1` need a password.
    pub(super) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o777)).unwrap();
        let login = Command::new("id").arg("-un").output().unwrap().stdout;
        let login = String::from_utf8(login).unwrap().trim().to_owned();
        let servers = ["a", "b"].map(|name| {
            let sockets = folder.path().to_str().unwrap();
            let builder = Postgres::builder().setting("unix_socket_directories", sockets);
            let server = builder.setting("cluster_name", name).start().unwrap();
            server
                .sql("CREATE USER alice; CREATE USER bob; CREATE USER carol PASSWORD 'p@s:s'")
                .unwrap();
            server.sql("CREATE DATABASE alice").unwrap();
            server
        });
        let fixture = Self {
            servers,
            folder,
            login,
        };
        let a = &fixture.servers[0];
        let verb = if fixture.login == "postgres" {
            "ALTER"
        } else {
            "CREATE"
        };
        a.sql(&format!("{verb} USER \"{}\" PASSWORD 'own'", fixture.login))
            .unwrap();
        let rules = "host all carol all md5\nhost template1 all all md5\n\
            host all all all trust\nlocal all all trust\n";
        std::fs::write(a.sql("SHOW hba_file").unwrap(), rules).unwrap();
        fixture.write(
            "passfile",
            &fixture.expand("127.0.0.1:$A:*:carol:p@s\\:s\n*:*:*:$LOGIN:own\n"),
        );
        fixture.write_certificates();
        fixture
    }

    /// Creates a home directory for each state of the revocation list.
    fn write_certificates(&self) {
        let [root, middle, server] = Certified::chain();
        self.servers[0].offer_tls(
            &format!("{}{}", server.pem, middle.pem),
            &server.key.serialize_pem(),
        );
        let (now, bundle) = (2020..2120, format!("{}{}", root.pem, middle.pem));
        let [of_root, of_middle] = [&root, &middle].map(|issuer| issuer.revoke(&[], now.clone()));
        let revoked = middle.revoke(&[SERVER], 2021..2120);
        for (home, roots, list) in [
            ("valid", &root.pem, format!("{of_root}{of_middle}")),
            ("revoked", &root.pem, format!("{of_root}{revoked}")),
            (
                "appended",
                &root.pem,
                format!("{of_root}{of_middle}{revoked}"),
            ),
            (
                "issuer",
                &bundle,
                root.revoke(&[INTERMEDIATE], now.clone()) + &of_middle,
            ),
            ("bundle", &bundle, format!("{of_root}{of_middle}")),
            (
                "expired",
                &root.pem,
                of_root.clone() + &middle.revoke(&[], 2001..2002),
            ),
            ("partial", &root.pem, of_root.clone()),
            ("garbled", &root.pem, "not a list".to_owned()),
            ("empty", &root.pem, String::new()),
        ] {
            self.write(&format!("{home}/.postgresql/root.crt"), roots);
            self.write(&format!("{home}/.postgresql/root.crl"), &list);
        }
        // Several lists of one issuer, in both orders.
        let expired = middle.revoke(&[], 2001..2002);
        let future = middle.revoke(&[SERVER], 2110..2120);
        for (home, one, other) in [
            ("renewed", &of_middle, &expired),
            ("early", &of_middle, &future),
            ("lapsed", &of_middle, &middle.revoke(&[SERVER], 2021..2022)),
            ("reinstated", &revoked, &middle.revoke(&[], 2022..2120)),
            ("superseded", &revoked, &of_middle),
            ("postdated", &revoked, &middle.revoke(&[], 2110..2120)),
        ] {
            self.write(&format!("{home}1.crl"), &format!("{of_root}{one}{other}"));
            self.write(&format!("{home}2.crl"), &format!("{other}{one}{of_root}"));
        }
        let [root_later, middle_later] = [&root, &middle].map(|it| it.revoke(&[], 2110..2120));
        self.write("future1.crl", &format!("{of_root}{middle_later}"));
        self.write("future2.crl", &format!("{root_later}{middle_later}"));
        self.write("hashed/root.crl", &of_root);
        self.write("hashed/middle.crl", &revoked);
        let mut rehash = Command::new("openssl");
        assert!(
            rehash
                .arg("rehash")
                .arg(self.expand("$DIR/hashed"))
                .status()
                .unwrap()
                .success()
        );
    }

    pub(super) fn write(&self, file: &str, content: &str) {
        let path = self.folder.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
    }

    /// Replaces the ports `$A` and `$B`, the directory `$DIR` and its URL form `$SOCKET`, and `$LOGIN`.
    pub(super) fn expand(&self, text: &str) -> String {
        let folder = self.folder.path().to_str().unwrap();
        text.replace("$A", &self.servers[0].port().to_string())
            .replace("$B", &self.servers[1].port().to_string())
            .replace("$SOCKET", &folder.replace('/', "%2F"))
            .replace("$DIR", folder)
            .replace("$LOGIN", &self.login)
    }

    fn command(&self, program: &Path, env: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", self.folder.path());
        let variables = env.split(' ').filter_map(|pair| pair.split_once('='));
        command.envs(variables.map(|(name, value)| (name, self.expand(value))));
        command
    }

    /// The server, database and user that psql reaches, or its error.
    #[expect(clippy::unwrap_in_result, reason = "the error is the client's refusal")]
    pub(super) fn psql(&self, conninfo: &str, env: &str) -> Result<String, String> {
        let mut psql = self.command(&self.servers[0].programs().join("psql"), env);
        psql.args(["-XwAtc", &format!("{SESSION} pg_backend_pid()"), "-d"]);
        let output = psql.arg(self.expand(conninfo)).output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr)),
        }
    }

    /// The same for the session that holds a lock. `test` must begin with [`act_as_child`].
    #[expect(clippy::unwrap_in_result, reason = "the error is the client's refusal")]
    pub(super) fn ours(&self, test: &str, conninfo: &str, env: &str) -> Result<String, String> {
        let mut command = self.command(&std::env::current_exe().unwrap(), env);
        command
            .args([test, "--include-ignored", "--exact", "--nocapture"])
            .env(CHILD, self.expand(conninfo));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let outcome = match line.trim().parse::<u32>() {
            Ok(pid) => {
                let sessions = self
                    .servers
                    .iter()
                    .map(|server| server.sql(&format!("{SESSION} {pid}")).unwrap());
                Ok(sessions.collect())
            }
            Err(_) => Err(line),
        };
        assert!(child.wait().unwrap().success(), "{outcome:?}");
        outcome
    }
}

/// In a child, prints the process ID of the session that holds a lock, or the error, and returns true
/// once its input has ended.
#[expect(clippy::print_stderr, reason = "the parent reads it")]
pub(super) async fn act_as_child() -> bool {
    let Ok(conninfo) = std::env::var(CHILD) else {
        return false;
    };
    let hold = async {
        let locks = Locks::connect(&conninfo).await?;
        let guard = locks.lock("a").try_acquire().await?;
        eprintln!("{}", locks.holders("a").await?[0].pid());
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
        guard.release().await
    };
    if let Err(error) = hold.await {
        eprintln!("{}", error.to_string().replace('\n', " "));
    }
    true
}
