//! The structure of `src/`, read from its imports: determinism, cycles and how files begin.
//!
//! Everything that a lint of rustc or clippy can check is in `Cargo.toml` and `.clippy.toml`.

mod cycles;
mod folders;
mod imports;
pub mod words;
mod workspace;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use cycles::{Cycle, Graph};
use imports::{ItemPath, Modules};

static MODULES: LazyLock<Modules> = LazyLock::new(Modules::of_the_workspace);

/// The code that decides: it does no IO, reads no clock, and does the same again for the same seed.
const DETERMINISTIC: [&str; 8] = [
    "model/",
    "replication/",
    "balancer/",
    "matching/",
    "monitor/",
    "proxy/cache/policy/",
    "proxy/phases/rate_limit/gcra.rs",
    "proxy/routes/checks/hysteresis.rs",
];

/// Beginnings of paths that do IO or read a clock. `tracing` is allowed, because no decision depends on a log.
const IO: [&str; 19] = [
    "std::env",
    "std::fs",
    "std::io",
    "std::os",
    "std::process",
    "std::thread",
    "std::net::Tcp",
    "std::net::Udp",
    "std::time::Instant",
    "std::time::SystemTime",
    "axum",
    "hyper",
    "prost",
    "redb",
    "serde",
    "socket2",
    "tokio",
    "tonic",
    "tower",
];

/// What differs from run to run, from whichever crate.
const RANDOM: [&str; 7] =
    ["HashMap", "HashSet", "OsRng", "RandomState", "SysRng", "ThreadRng", "thread_rng"];

/// Where generated protobuf types may be named: elsewhere there are types of `model`.
const GENERATED: [&str; 8] = [
    "control/messages/",
    "rules/documents/",
    "rules/syntax/",
    "program/lib.rs",
    "orchestrator/service/",
    "node/subscriber/",
    "client/api/",
    "program/lab/bench/followers.rs",
];

/// More files than this in one cycle of imports cannot be read one by one.
const CYCLE: usize = 6;

/// The code that may read a file or stream without a limit.
const UNLIMITED_READS: [&str; 18] = [
    // Data that a process has stored itself, which must open at any size.
    "identity/authority.rs",
    "identity/sealing.rs",
    "node/auth_loading/stored_keys.rs",
    "node/disk/",
    "node/joined.rs",
    "node/traffic/",
    "orchestrator/on_call/state.rs",
    "orchestrator/store/",
    "platform/storage/",
    // Data from the operating system or from another of our processes.
    "node/lifecycle/hot_restart.rs",
    "node/machine.rs",
    "node/reports/thread_load.rs",
    "platform/dns/system.rs",
    "platform/os/",
    "program/cli/author.rs",
    // Benchmarks, examples and fuzzing.
    "program/lab/",
    "program/lib.rs",
    "proxy/fuzzing/",
];

#[test]
fn deterministic_code_does_no_io() {
    let mut wrong = Vec::new();
    for place in DETERMINISTIC {
        assert!(
            MODULES.iter().any(|(_, module)| module.file.starts_with(place)),
            "{place} is gone"
        );
    }
    let decides = |file: &str| DETERMINISTIC.iter().any(|place| file.starts_with(place));
    for (path, module) in MODULES.iter().filter(|(_, module)| decides(&module.file)) {
        for named in MODULES.named(path) {
            let text = named.join("::");
            if IO.iter().any(|io| text.starts_with(io))
                || named.iter().any(|name| RANDOM.contains(&name.as_str()))
            {
                wrong.push(format!("{} may not name {text}", module.file));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[test]
fn protobuf_types_stay_in_boundary_modules() {
    let elsewhere = MODULES
        .iter()
        .filter(|(_, module)| !GENERATED.iter().any(|folder| module.file.starts_with(folder)));
    let wrong: Vec<&str> = elsewhere
        .filter(|(path, _)| MODULES.named(path).iter().flatten().any(|name| name == "v1"))
        .map(|(_, module)| module.file.as_str())
        .collect();
    assert!(wrong.is_empty(), "generated types are named in {}", wrong.join(", "));
}

#[test]
fn import_cycles_are_small_and_local() {
    let wrong: Vec<String> = found_cycles(&MODULES).into_iter().map(|(_, text)| text).collect();
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

/// Every method can change every field, so a reader has to know all of these files.
#[test]
fn forwarding_types_have_methods_in_at_most_three_files() {
    let mut files_of_type: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (_, module) in MODULES.iter().filter(|(_, it)| it.file.starts_with("proxy/forward/")) {
        for line in module.text.lines().filter(|line| line.starts_with("impl")) {
            // The type is the last name that is not between angle brackets.
            let outside = line.split(['<', '>']).step_by(2).flat_map(str::split_whitespace);
            let name = outside.filter(|word| *word != "{").last().unwrap();
            files_of_type.entry(name).or_default().insert(&module.file);
        }
    }

    assert!(files_of_type.contains_key("Sender"), "{files_of_type:?}");
    files_of_type.retain(|_, files| files.len() > 3);
    assert!(files_of_type.is_empty(), "{files_of_type:#?}");
}

#[test]
fn log_fields_do_not_shadow_reserved_json_keys() {
    for (_, module) in MODULES.iter() {
        for call in module.text.split("tracing::").skip(1) {
            let Some((_, fields)) = call.split(['"', ';']).next().unwrap().split_once("!(") else {
                continue;
            };
            for field in fields.split(',') {
                let name = field.split('=').next().unwrap().trim().trim_start_matches(['%', '?']);
                assert!(
                    !["target", "level", "timestamp"].contains(&name),
                    "{name} in {}",
                    module.file
                );
            }
        }
    }
}

#[test]
fn header_values_are_built_from_bytes() {
    // Given a string, these conversions fail on any character outside ASCII. Clippy cannot ban a
    // single implementation of a trait.
    let banned = ["HeaderValue::try_from", "HeaderValue>::try_from", "HeaderValue>()"];

    let wrong: Vec<&str> = MODULES
        .iter()
        .filter(|(_, module)| banned.iter().any(|call| module.text.contains(call)))
        .map(|(_, module)| module.file.as_str())
        .collect();

    assert!(wrong.is_empty(), "use `HeaderValue::from_bytes` in {}", wrong.join(", "));
}

#[test]
fn input_files_are_read_with_limit() {
    let banned = ["fs::read(", "read_to_string(", "read_to_end(", "wait_with_output("];
    let has_banned_call = |text: &str| {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        banned.iter().any(|call| code.contains(call))
    };

    let wrong: Vec<&str> = MODULES
        .iter()
        .filter(|(_, module)| has_banned_call(&module.text))
        .map(|(_, module)| module.file.as_str())
        .filter(|file| !file.contains("/tests/"))
        .filter(|file| !UNLIMITED_READS.iter().any(|allowed| file.starts_with(allowed)))
        .collect();

    assert!(wrong.is_empty(), "read input with `text_file` in {}", wrong.join(", "));
}

/// `tests/all.sh` selects ignored tests by their names, because it cannot see the reasons.
#[test]
fn only_nightly_tests_have_nightly_prefix() {
    let mut files = Vec::new();
    for top in ["src", "tests"] {
        imports::walk(&tradewind_test_support::repository_path(top), &mut files);
    }

    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let lines = Vec::from_iter(text.lines().map(str::trim));
        for pair in lines.windows(2) {
            let is_marked = pair[0].starts_with("#[ignore = \"nightly");
            let is_named = pair[1].trim_start_matches("async ").starts_with("fn nightly_");
            assert_eq!(is_marked, is_named, "{}: {}", file.display(), pair[1]);
        }
    }
}

#[test]
fn source_files_start_with_module_doc() {
    let silent = MODULES.iter().filter(|(_, module)| !module.text.starts_with("//!"));
    let silent: Vec<&str> = silent.map(|(_, module)| module.file.as_str()).collect();
    assert!(silent.is_empty(), "no `//!` in the first line of {}", silent.join(", "));
}

/// Every cycle that is not allowed, with the folder that it is in.
///
/// Two graphs are looked at. In one, each file is a node. In the other, each folder is one node
/// together with the file of its name, beside the other files and folders of its parent.
fn found_cycles(modules: &Modules) -> Vec<(String, String)> {
    let mut files = Graph::default();
    let mut folders: BTreeMap<ItemPath, Graph> = Default::default();
    for (path, _) in modules.iter() {
        for import in modules.imports(path) {
            let (from, to) = (modules.file(&import.from), modules.file(&import.to));
            files.add(from, to, &import.written);
            let pairs = import.from.iter().zip(&import.to);
            let shared = pairs.take_while(|(one, other)| one == other).count();
            let part = |path: &ItemPath| path.get(shared).map_or("mod.rs", |name| name).to_string();
            let why = format!("{from} names {}", import.written);
            let graph = folders.entry(import.from[..shared].to_vec()).or_default();
            graph.add(&part(&import.from), &part(&import.to), &why);
        }
    }
    let mut found = Vec::new();
    for Cycle { members, way } in files.cycles().into_iter().filter(|c| c.members.len() > CYCLE) {
        let all: Vec<&str> = members.iter().map(String::as_str).collect();
        let text = format!("{} files import each other: {}\n{way}", all.len(), all.join(", "));
        found.push((shared_folder(&members), text));
    }
    for (folder, graph) in folders {
        let is_folder = |name: &String| {
            let inside = [folder.as_slice(), std::slice::from_ref(name)].concat();
            modules.iter().any(|(path, _)| path.len() > inside.len() && path.starts_with(&inside))
        };
        for Cycle { members, way } in graph.cycles() {
            if members.iter().any(is_folder) {
                let place = folder.join("/");
                found.push((
                    place.clone(),
                    format!("a folder of src/{place} is in a cycle:\n{way}"),
                ));
            }
        }
    }
    found
}

/// The folder that holds all of these files.
fn shared_folder(files: &BTreeSet<String>) -> String {
    let folder = |file: &str| file.rsplit_once('/').map_or("", |(folder, _)| folder).to_string();
    let mut shared = files.first().map_or_else(String::new, |file| folder(file));
    while !files.iter().all(|file| format!("{}/", folder(file)).starts_with(&format!("{shared}/")))
    {
        shared = folder(&shared);
    }
    shared
}

fn cycles_of(files: &[(&str, &str)]) -> Vec<String> {
    let files = files.iter().map(|(file, text)| (file.to_string(), text.to_string()));
    found_cycles(&Modules::new(files)).into_iter().map(|(_, text)| text).collect()
}

#[test]
fn import_cycle_between_folders_is_detected() {
    let one_way = [
        ("a/mod.rs", "pub mod x;\npub use x::X;"),
        ("a/x.rs", "use crate::b::y::Y;\npub struct X;"),
        ("b/mod.rs", "pub mod y;"),
    ];
    let with = |text| cycles_of(&[&one_way[..], &[("b/y.rs", text)]].concat());
    assert_eq!(with("pub struct Y;"), [""; 0]);
    // In a comment, a text and a test nothing is imported.
    let silent = "//! crate::a::X\nconst Y: &str = \"crate::a::X\";\n\
                  #[cfg(test)]\nmod tests { use crate::a::X; }";
    assert_eq!(with(silent), [""; 0]);
    for back in ["use crate::{model, a::X as Other};", "fn y() { super::super::a::x::new() }"] {
        let found = with(back);
        assert_eq!(found.len(), 1, "{back}: {found:?}");
        assert!(found[0].contains("b/y.rs names"), "{found:?}");
    }
}

#[test]
fn import_cycle_inside_member_crate_is_detected() {
    let files = [
        ("m/lib.rs", "mod a;\nmod b;"),
        ("m/a/mod.rs", "pub mod x;"),
        ("m/a/x.rs", "use crate::b::B;"),
        ("m/b.rs", "use crate::a::x::X;"),
    ];
    assert!(cycles_of(&files)[0].contains("a folder of src/m is in a cycle"));
}

#[test]
fn large_import_cycle_is_detected() {
    let ring = |size: usize| {
        let texts: Vec<(String, String)> = (0..size)
            .map(|n| (format!("a/f{n}.rs"), format!("use super::f{}::F;", (n + 1) % size)))
            .collect();
        let files: Vec<(&str, &str)> =
            texts.iter().map(|(f, t)| (f.as_str(), t.as_str())).collect();
        cycles_of(&files)
    };
    assert_eq!(ring(CYCLE), [""; 0]);
    assert!(ring(CYCLE + 1)[0].contains("7 files import each other"));
}
