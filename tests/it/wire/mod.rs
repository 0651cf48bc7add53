//! Conformance of the proxy on the wire: raw sockets on both sides, one case for each requirement.
//!
//! `cases` holds what is sent, answered and required, each with the section of the RFC. Every case
//! runs against this proxy, which has to pass it unless it is a known departure. Those that HTTP/3 has
//! an equivalent for also run over that version. With `--ignored` they run against nginx, as a check of
//! the cases: `tests/data/wire/nginx.txt` lists those that nginx does not pass, and is rewritten with
//! `UPDATE_EXPECT=1`.

mod case;
mod cases;
mod frames;
mod http3;
mod message;
mod origin;
mod proxies;
mod run;
mod seen;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use case::{Case, Departure, Level, Play, Step};
use proxies::Proxy;
use run::Outcome;
use seen::{End, Seen, Side};

#[test]
#[ignore = "slow"]
fn proxy_passes_http_conformance_suite() {
    assert_conformance(&chosen(cases::all()), proxies::tradewind);
}

#[test]
#[ignore = "slow"]
fn proxy_passes_conformance_suite_over_http3() {
    let cases = cases::http3::cases();
    println!("{} cases have a meaning over HTTP/3", cases.len());
    assert_conformance(&chosen(cases), proxies::tradewind_over_http3);
}

/// Runs cases against a proxy; each has to pass unless it is a known departure.
fn assert_conformance(cases: &[Case], start: fn(&[Case], &[TcpListener]) -> Proxy) {
    let listeners = proxies::listeners(cases);
    let proxy = start(cases, &listeners);
    let outcomes = run::all(cases, listeners, proxy.entrance);
    let mut wrong = Vec::new();
    for (case, outcome) in cases.iter().zip(&outcomes) {
        match (&outcome.verdict, case.departure) {
            (Err(why), None) => wrong.push(describe_outcome(case, why, outcome)),
            (Ok(()), Some(Departure { record, reason })) => {
                let text = "passes, but is listed as a departure";
                wrong.push(format!("{}: {text} ({reason}; {record})\n", case.name));
            }
            _ => {}
        }
    }
    assert!(wrong.is_empty(), "{} of {}:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}

#[test]
#[ignore = "nightly: checks the cases against nginx, which fails some only by a timeout"]
fn nightly_nginx_passes_most_conformance_cases() {
    let Some(path) = proxies::nginx_path() else {
        crate::harness::skip_without("nginx", "nginx-light");
        return;
    };

    let version = proxies::nginx_version(&path);
    // nginx does not speak HTTP/2 to origins, and has no extended CONNECT.
    let knows = |case: &Case| !case.http2_origin && !case.extended;
    let cases: Vec<Case> = chosen(cases::all()).into_iter().filter(knows).collect();

    let listeners = proxies::listeners(&cases);
    let proxy = proxies::nginx(&path, &cases, &listeners);
    let outcomes = run::all(&cases, listeners, proxy.entrance);

    let mut failures = Vec::new();
    let (mut musts, mut passed) = (0, 0);
    for (case, outcome) in cases.iter().zip(&outcomes) {
        musts += usize::from(case.level == Level::Must);
        match &outcome.verdict {
            Ok(()) => passed += usize::from(case.level == Level::Must),
            Err(why) => {
                let level = if case.level == Level::Must { "MUST" } else { "should" };
                let why = why.lines().next().unwrap_or_default();
                failures.push(format!("{:<44} {level:<6} {:<16} {why}", case.name, case.rfc));
            }
        }
        if std::env::var_os("WIRE_SHOW").is_some() {
            let why = outcome.verdict.as_ref().err().cloned().unwrap_or("passed".into());
            eprintln!("{}", describe_outcome(case, &why, outcome));
        }
    }

    println!("nginx {version} passes {passed} of {musts} MUSTs; it does not pass:");
    println!("{}", failures.join("\n"));
    if std::env::var_os("WIRE_CASE").is_some() {
        return;
    }
    assert!(passed * 100 >= musts * 80, "{passed} of {musts}: the cases ask for too much");
    compare(&version, &failures);
}

/// Compares the failures with the stored ones, if these are of the same version of nginx.
fn compare(version: &str, failures: &[String]) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(KNOWN);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        let text = format!("nginx {version}\n{}\n", failures.join("\n"));
        std::fs::write(&file, text).unwrap();
        return;
    }
    let known = std::fs::read_to_string(&file).unwrap();
    let (about, known) = known.split_once('\n').unwrap();
    if about != format!("nginx {version}") {
        println!("not compared: {KNOWN} is about {about}");
        return;
    }
    let names = |lines: &mut dyn Iterator<Item = &str>| -> BTreeSet<String> {
        lines.filter_map(|line| line.split_whitespace().next()).map(str::to_string).collect()
    };
    let known = names(&mut known.lines());
    let found = names(&mut failures.iter().map(String::as_str));
    let fewer: Vec<_> = known.difference(&found).collect();
    let more: Vec<_> = found.difference(&known).collect();
    assert!(
        fewer.is_empty() && more.is_empty(),
        "passed now: {fewer:?}; passed before: {more:?}; UPDATE_EXPECT=1 writes {KNOWN} anew"
    );
}

#[test]
fn conformance_cases_are_unique_and_well_formed() {
    let cases = cases::all();
    let names: BTreeSet<&str> = cases.iter().map(|case| case.name).collect();
    assert_eq!(names.len(), cases.len());
    let mentioned = cases::departures::KNOWN.iter().chain(&cases::http3::OF_OTHER_VERSIONS);
    assert!(mentioned.into_iter().all(|(name, _)| names.contains(name)));
    for case in &cases {
        let plain =
            case.name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-' || b.is_ascii_digit());
        assert!(plain && case.rfc.starts_with("RFC "), "{} {}", case.name, case.rfc);
        assert!(!case.steps.is_empty(), "{} does nothing", case.name);
        if let Some(Departure { record, reason }) = case.departure {
            let file = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(record);
            assert!(file.is_file() && !reason.is_empty(), "{}: {record}", case.name);
        }
    }
    let musts = cases.iter().filter(|case| case.level == Level::Must).count();
    println!("{} cases, {musts} of them MUSTs", cases.len());
}

#[test]
fn every_conformance_case_fails_without_traffic() {
    let nothing = Seen::default();
    let content: Vec<&str> = cases::all()
        .iter()
        .filter(|case| (case.check)(&nothing).is_ok())
        .map(|case| case.name)
        .collect();
    assert!(content.is_empty(), "these pass without traffic: {content:?}");
}

#[test]
#[ignore = "slow"]
fn naive_byte_forwarding_fails_most_conformance_cases() {
    let cases = cases::all();
    let wrong = |case: &&Case| {
        let seen = relayed(case);
        seen.is_sound(case.free_form).and_then(|()| (case.check)(&seen)).is_err()
    };
    let failed = cases.iter().filter(wrong).count();
    println!("forwarding all bytes unchanged fails {failed} of {}", cases.len());
    assert!(failed * 3 > cases.len() * 2, "{failed} of {}", cases.len());
}

/// What would be seen if the proxy forwarded every byte unchanged.
fn relayed(case: &Case) -> Seen {
    let sent = case.steps.iter().filter_map(|step| match step {
        Step::Send(bytes) => Some(&bytes[..]),
        _ => None,
    });
    let said = case.plays.iter().flatten().filter_map(|play| match play {
        Play::Say(bytes) => Some(bytes.clone()),
        _ => None,
    });
    let mut said: Vec<u8> = said.collect::<Vec<_>>().concat();
    if case.plays.is_empty() {
        said = case::ok("ok").into_bytes();
    }
    let side = |bytes| vec![Side { bytes, end: Some(End::Closed) }];
    let origin = side(sent.collect::<Vec<_>>().concat());
    Seen { bodiless: case.bodiless, client: side(said), origin }
}

/// These cases, or those of them that `WIRE_CASE` names a part of.
fn chosen(cases: Vec<Case>) -> Vec<Case> {
    let part = std::env::var("WIRE_CASE").unwrap_or_default();
    cases.into_iter().filter(|case| case.name.contains(&part)).collect()
}

fn describe_outcome(case: &Case, why: &str, outcome: &Outcome) -> String {
    format!(
        "{} ({}, {:?}, {:.1?}): {why}\n{}",
        case.name,
        case.rfc,
        case.level,
        outcome.took,
        outcome.seen.transcript()
    )
}

/// The cases that nginx does not pass.
const KNOWN: &str = "tests/data/wire/nginx.txt";
