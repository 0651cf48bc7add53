//! Under a service manager: its sockets are used, it is told how a process is, and the units of
//! docs/examples start.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{DEADLINE, Running, binary, eventually, free_ports, http, isolated, ok};

#[test]
fn orchestrator_supports_systemd_socket_activation_and_notify() {
    let directory = tempfile::tempdir().unwrap();
    let manager = UnixDatagram::bind(directory.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let hear = || {
        let mut bytes = [0; 256];
        let length = manager.recv(&mut bytes).expect("the service manager is notified");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    let [grpc, web] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [grpc_at, web_at] = [&grpc, &web].map(|socket| socket.local_addr().unwrap());

    let mut command = isolated("sh");
    let script = "exec 3<&0 4<&1 0</dev/null 1>/dev/null; \
                  LISTEN_FDS=2 LISTEN_PID=$$ exec \"$0\" \"$@\"";
    command.arg("-c").arg(script).arg(binary().get_program()).arg("orchestrator");
    command.args(["--grpc-listen", &grpc_at.to_string(), "--http-listen", &web_at.to_string()]);
    command.arg("--data").arg(directory.path().join("data"));
    command.env("NOTIFY_SOCKET", directory.path().join("notify"));
    // The listening sockets stay open here: the process could not open its own at these addresses.
    let passed = |socket: &TcpListener| Stdio::from(OwnedFd::from(socket.try_clone().unwrap()));
    command.stdin(passed(&grpc)).stdout(passed(&web)).stderr(Stdio::null());
    let mut running = Running(command.spawn().unwrap());

    let ready = hear();
    assert!(ready.starts_with("READY=1\n"), "{ready}");
    assert!(ready.contains(&format!("MAINPID={}", running.0.id())), "{ready}");
    assert_eq!(http(web_at, "GET", "/readyz", None).unwrap().status, 200);
    ok(&["status", "--orchestrator", &format!("http://{grpc_at}")]);
    let pid = running.0.id().to_string();
    assert!(Command::new("kill").args(["-s", "TERM", &pid]).status().unwrap().success());
    assert_eq!(hear(), "STOPPING=1");
    assert_eq!(running.0.wait().unwrap().code(), Some(0));
}

/// A unit of docs/examples, with these lines in its environment file.
struct Unit {
    text: String,
    settings: Vec<(String, String)>,
    manager: UnixDatagram,
    home: tempfile::TempDir,
}

impl Unit {
    fn new(name: &str, file: &[(&str, String)]) -> Unit {
        let home = tempfile::tempdir().unwrap();
        let text = std::fs::read_to_string(format!("docs/examples/{name}.service")).unwrap();
        let own = |text: &str| text.replace("%S", "state").replace("%t", "run");
        for key in ["StateDirectory=", "RuntimeDirectory="] {
            for line in text.lines().filter_map(|line| line.strip_prefix(key)) {
                let parent = if key.starts_with("State") { "state" } else { "run" };
                std::fs::create_dir_all(home.path().join(parent).join(line)).unwrap();
            }
        }
        let settings = text.lines().filter_map(|line| line.strip_prefix("Environment="));
        let settings = settings.map(|setting| setting.split_once('=').unwrap());
        let settings = settings.map(|(name, value)| (name.to_owned(), own(value)));
        let given = file.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        let settings = settings.chain(given).collect();
        let manager = UnixDatagram::bind(home.path().join("notify")).unwrap();
        manager.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        Unit { text, settings, manager, home }
    }

    /// What the service manager runs, as a shell reads it.
    fn command(&self, key: &str) -> Command {
        let line = self.text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        assert!(line.contains("/usr/local/bin/tradewind "), "{line}");
        let program = binary().get_program().to_str().unwrap().to_owned();
        let line = line.replace("/usr/local/bin/tradewind", &program).replace("$$", "$");
        let mut command = isolated("sh");
        command.args(["-c", &format!("exec {line}")]).current_dir(self.home.path());
        command.envs(self.settings.iter().map(|(name, value)| (name, value)));
        command.env("NOTIFY_SOCKET", self.home.path().join("notify"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Waits until a process is ready; gives its id.
    fn ready(&self) -> String {
        let mut bytes = [0; 256];
        loop {
            let length = self.manager.recv(&mut bytes).expect("the unit is ready");
            let said = String::from_utf8_lossy(&bytes[..length]).into_owned();
            if said.starts_with("READY=1\n") {
                let id = said.lines().find_map(|line| line.strip_prefix("MAINPID="));
                return id.unwrap().to_owned();
            }
        }
    }
}

#[test]
fn example_systemd_units_start() {
    let ports = free_ports(4);
    let at = |port: usize| ports[port].to_string();
    let orchestrator = [
        ("TRADEWIND_ADVERTISE", "127.0.0.1".to_owned()),
        ("TRADEWIND_GRPC_LISTEN", at(0)),
        ("TRADEWIND_HTTP_LISTEN", at(1)),
    ];
    let orchestrator = Unit::new("tradewind-orchestrator", &orchestrator);
    let _running = Running(orchestrator.command("ExecStart=").spawn().unwrap());
    orchestrator.ready();

    // systemd sets the variable even if the credential does not exist.
    let credentials = tempfile::tempdir().unwrap();
    let mut node = vec![
        ("CREDENTIALS_DIRECTORY", credentials.path().display().to_string()),
        ("TRADEWIND_LISTEN", at(2)),
        ("TRADEWIND_PEER_LISTEN", at(3)),
        ("TRADEWIND_ID", "a".to_owned()),
    ];
    let alone = Unit::new("tradewind-node", &node);
    let running = Running(alone.command("ExecStart=").spawn().unwrap());
    alone.ready();
    drop(running);

    let operate = |arguments: &[&str]| {
        let data = orchestrator.home.path().join("state/tradewind-orchestrator");
        let output = binary().args(arguments).env("TRADEWIND_DATA", data).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let token = operate(&["join-token", "--id", "from-credential"]);
    std::fs::write(credentials.path().join("tradewind.join-token"), token).unwrap();
    node.pop();
    let member = Unit::new("tradewind-node", &node);
    assert!(member.text.contains("\nLoadCredential=tradewind.join-token\n"));
    let _running = Running(member.command("ExecStart=").spawn().unwrap());
    member.ready();
    eventually(DEADLINE, "the node has joined", || {
        operate(&["status"]).contains("from-credential").then_some(())
    });
}

#[test]
fn systemd_reload_replaces_process_only_if_rules_load() {
    let ports = free_ports(2);
    let settings = [
        ("TRADEWIND_ID", "a".to_owned()),
        ("TRADEWIND_LISTEN", ports[0].to_string()),
        ("TRADEWIND_PEER_LISTEN", ports[1].to_string()),
        ("TRADEWIND_DRAIN_DELAY", "0ms".to_owned()),
    ];
    let mut unit = Unit::new("tradewind-node", &settings);
    let mut first = unit.command("ExecStart=").spawn().unwrap();
    let first_id = unit.ready();
    // The service manager notices when it ends.
    let ended = std::thread::spawn(move || first.wait().unwrap().code());
    let rule = r#"{"data":{"match":{"any":[{"path":{"exact":"/a"}}]},"respond":{"body":"a"}}}"#;
    let written = http(ports[1], "POST", "/v1/configuration/a", Some(rule)).unwrap();
    assert_eq!(written.status, 200, "{written:?}");
    let serves = || http(ports[0], "GET", "/a", None).is_some_and(|answer| answer.body == "a");
    assert!(serves());

    let reload =
        |unit: &Unit, id: &str| unit.command("ExecReload=").env("MAINPID", id).status().unwrap();

    // Another directory has no rules.
    unit.settings.push(("TRADEWIND_DATA".to_owned(), "state/misspelt".to_owned()));
    assert!(!reload(&unit, &first_id).success(), "the reload fails without rules");
    assert!(serves(), "the old process keeps serving");

    unit.settings.pop();
    assert!(reload(&unit, &first_id).success());
    assert!(serves(), "the new process serves the rule");
    assert_eq!(ended.join().unwrap(), Some(0));
    let second = unit.ready();
    assert_ne!(second, first_id);

    let end = Command::new("kill").args(["-s", "TERM", &second]).status().unwrap();
    assert!(end.success());
    eventually(DEADLINE, "the new process has ended", || {
        http(ports[1], "GET", "/livez", None).is_none().then_some(())
    });
}
