//! Small inputs that would expand to a great deal of memory or work.

use serde_json::{Map, Value, json};

use crate::documents::Documents;
use crate::host::MemoryHost;
use crate::traefik::constraints::Constraints;

const COMPOSE_LIMIT: &str = "variables, includes and extends expand to more than 64 MiB";
const MIB: usize = 1 << 20;

/// Imports the first file, and returns the error or else the notes. The other files are only on
/// the disk.
fn import(files: &[(&str, &str)]) -> Result<String, String> {
    let mut documents = Documents::default();
    documents.read(files[0].0, files[0].1, &|_| None).map_err(|why| why.to_string())?;
    let translated = documents.translate_on(&MemoryHost(files)).map_err(|why| why.to_string())?;
    let import = translated.translation.finish("");
    Ok(import.all_notes().map(|(_, note)| note.what.as_str()).collect())
}

fn compose(count: usize, service: &Value) -> String {
    let services: Map<_, _> = (0..count).map(|it| (format!("s{it}"), service.clone())).collect();
    json!({ "services": services }).to_string()
}

/// An `.env` file in which `A{count}` has 2 to the power of `count` bytes.
fn doubling(count: usize) -> String {
    (0..count).fold("A0=x\n".to_owned(), |text, it| text + &format!("A{}=$A{it}$A{it}\n", it + 1))
}

#[test]
fn doubling_env_entries_are_refused_beyond_limit() {
    let file = compose(1, &json!({ "image": "app" }));

    let within = import(&[("compose.yaml", &file), (".env", &doubling(24))]);
    let beyond = import(&[("compose.yaml", &file), (".env", &doubling(25))]).unwrap_err();

    assert!(within.is_ok());
    assert!(beyond.contains(&format!(".env: {COMPOSE_LIMIT}")), "{beyond}");
}

#[test]
fn every_use_of_variable_or_base_service_counts() {
    let base = compose(1, &json!({ "image": "$A20" }));
    for service in [
        json!({ "image": "$A20" }),
        json!({ "image": "app", "label_file": ".env" }),
        json!({ "image": "traefik", "env_file": ".env" }),
        json!({ "image": "traefik", "environment": ["A20"] }),
        json!({ "extends": { "file": "base.yaml", "service": "s0" } }),
    ] {
        let file = compose(64, &service);

        let read =
            import(&[("compose.yaml", &file), (".env", &doubling(20)), ("base.yaml", &base)]);

        assert!(read.is_err_and(|why| why.contains(COMPOSE_LIMIT)), "{service}");
    }
}

#[test]
fn repeated_includes_count_each_time() {
    let file = json!({ "include": vec!["part.json"; 40] }).to_string();
    let part = compose(1, &json!({ "image": "x".repeat(MIB) }));

    let refused = import(&[("compose.yaml", &file), ("part.json", &part)]).unwrap_err();

    assert!(refused.contains(COMPOSE_LIMIT), "{refused}");
}

#[test]
fn file_of_base_services_counts_only_once() {
    let file = compose(100, &json!({ "extends": { "file": "base.json", "service": "small" } }));
    let base = json!({ "services": { "small": { "image": "app" } }, "x-text": "x".repeat(MIB) });

    assert!(import(&[("compose.yaml", &file), ("base.json", &base.to_string())]).is_ok());
}

#[test]
fn multiplying_templates_are_refused() {
    let steps = format!(r#" | replace "" "{}""#, "a".repeat(5_000)).repeat(9);
    let template = format!(r#"{{{{ "a"{steps} }}}}"#);
    let flags = ["--providers.docker", &format!("--providers.docker.defaultRule={template}")];
    let services = json!({ "services": {
        "traefik": { "image": "traefik:v3", "command": flags },
        "app": { "image": "app", "expose": [80], "labels": ["traefik.enable=true"] },
    } });

    let refused = import(&[("dynamic.yaml", &format!("http: {template}"))]).unwrap_err();
    let notes = import(&[("compose.yaml", &services.to_string())]).unwrap();

    assert!(refused.contains("templates expand to more than 16 MiB"), "{refused}");
    assert!(notes.contains("templates expand to more than 1 MiB"));
}

#[test]
fn multiplying_router_rule_is_closed() {
    let choices = "(Path(`/a`) || Path(`/b`)) && ".repeat(10);
    let rule = format!("Host(`a.example`) && {choices}Path(`/{}`)", "a".repeat(17_000));
    let file = json!({ "http": { "routers": { "a": { "rule": rule, "service": "a" } } } });

    let notes = import(&[("dynamic.json", &file.to_string())]).unwrap();

    assert!(notes.contains("the expression expands to more than 16 MiB"));
}

#[test]
fn constraints_limit_number_and_length_of_expressions() {
    let any = |count| (0..count).map(|it| format!("LabelRegex(`a`, `{it}`)")).collect::<Vec<_>>();
    let long = format!("LabelRegex(`a`, `{}`)", "a".repeat(4_097));

    assert!(Constraints::parse(&any(64).join("||")).is_ok());
    assert!(Constraints::parse(&any(65).join("||")).unwrap_err().contains("at most 64"));
    assert!(Constraints::parse(&long).unwrap_err().contains("must not exceed 4096 bytes"));
}
