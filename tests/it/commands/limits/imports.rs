//! The limits on what the variables, templates and rules of imported configurations expand to.

use serde_json::json;

use super::capped::{Outcome, Sandbox};
use super::case::{Case, numbered};

pub(super) fn cases() -> Vec<Case> {
    let expansions = [
        Case::new("What Compose", 64 << 20, "expand to more than 64 MiB", doubling_variables),
        Case::new("What the Go", 16 << 20, "expand to more than 16 MiB", |sandbox, bytes| {
            import_rule(sandbox, &doubling_template(bytes))
        }),
        Case::new("`LabelRegex`", 64, "at most {}", constraints),
        Case::new("What `defaultRule`", 1 << 20, "expand to more than 1 MiB", default_rule),
        Case::new("A Traefik rule", 16 << 20, "expands to more than 16 MiB", |sandbox, bytes| {
            // Ten choices make 1,024 alternatives, each with a copy of the long path.
            let choices = "(Path(`/a`) || Path(`/b`)) && ".repeat(10);
            import_rule(sandbox, &format!("{choices}Path(`/{}`)", "a".repeat(bytes / 1_024)))
        }),
    ];

    let mut cases = Vec::from(expansions.map(Case::only_beyond));
    cases.extend([
        Case::new("Alternatives of", 1_024, "more than {} alternatives", |sandbox, count| {
            import_rule(sandbox, &Vec::from_iter(numbered(count, "Path(`/#`)")).join(" || "))
        }),
        Case::new("Levels of a Traefik", 64, "more than {} levels", |sandbox, levels| {
            // The matcher is a level too.
            let (open, close) = ("(".repeat(levels - 1), ")".repeat(levels - 1));
            import_rule(sandbox, &format!("{open}Path(`/`){close}"))
        }),
    ]);
    cases
}

/// The number of times that one byte has to be doubled for all steps to add up to about `bytes`.
fn doublings(bytes: usize) -> usize {
    bytes.ilog2() as usize - 1
}

fn doubling_variables(sandbox: &Sandbox, bytes: usize) -> Outcome {
    let line = |index: usize| format!("A{}=$A{index}$A{index}\n", index + 1);
    let lines: String = (0..doublings(bytes)).map(line).collect();
    sandbox.write(".env", &format!("A0=x\n{lines}"));
    sandbox.write("compose.yaml", "services: { a: { image: a } }");
    sandbox.run("import --strict compose.yaml")
}

fn doubling_template(bytes: usize) -> String {
    format!(r#"{{{{ "a"{} }}}}"#, r#" | replace "a" "aa""#.repeat(doublings(bytes)))
}

fn default_rule(sandbox: &Sandbox, bytes: usize) -> Outcome {
    import_container(sandbox, &format!("defaultRule=Host(`{}`)", doubling_template(bytes)))
}

fn constraints(sandbox: &Sandbox, count: usize) -> Outcome {
    let expressions = Vec::from_iter(numbered(count, "LabelRegex(`traefik.enable`, `true|#`)"));
    import_container(sandbox, &format!("constraints={}", expressions.join("||")))
}

/// Imports a container that Traefik serves with this setting of its Docker provider.
fn import_container(sandbox: &Sandbox, setting: &str) -> Outcome {
    let flag = format!("--providers.docker.{setting}");
    let command = ["--entrypoints.web.address=:80", "--providers.docker", &flag];
    let compose = json!({ "services": {
        "traefik": { "image": "traefik:v3", "command": command },
        "a": { "image": "a", "expose": [80], "labels": ["traefik.enable=true"] },
    } });
    sandbox.write("compose.yaml", &compose.to_string());
    sandbox.run("import --strict compose.yaml")
}

fn import_rule(sandbox: &Sandbox, rule: &str) -> Outcome {
    let services = "{ a: { loadBalancer: { servers: [url: 'http://a.test'] } } }";
    let routers = format!("{{ a: {{ service: a, rule: '{rule}' }} }}");
    sandbox.write("dynamic.yaml", &format!("http:\n  routers: {routers}\n  services: {services}"));
    sandbox.run("import --strict dynamic.yaml")
}
