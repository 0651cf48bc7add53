//! When a source of `sync` is a problem, and when it is none.

use std::time::Duration;

use tradewind_model::protocol::follow::Report;
use tradewind_model::protocol::sync_source::SourceKind;
use tradewind_model::samples;

use super::*;

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

fn daemon(fingerprint: &str) -> SyncSource {
    SyncSource {
        kind: SourceKind::Docker,
        fingerprint: fingerprint.to_owned(),
        name: "web1".to_owned(),
        timeout: Duration::from_mins(1),
    }
}

fn working() -> Heartbeat {
    Heartbeat { prefix: "a-".to_owned(), source: daemon("own"), failure: None }
}

fn failing() -> Heartbeat {
    let failure = SyncFailure { cause: "no socket".to_owned(), next: "start Docker".to_owned() };
    Heartbeat { failure: Some(failure), ..working() }
}

fn without_warnings(heartbeat: Heartbeat) -> SyncReport {
    SyncReport { heartbeat, warnings: Vec::new(), balancer: Default::default() }
}

fn owned() -> Markers {
    Markers { owner: Some("own".to_owned()), registered: None }
}

fn registered() -> Markers {
    Markers { registered: Some(daemon("own")), ..owned() }
}

fn statuses(sources: &SyncSources, markers: &Markers, now: u64) -> Vec<SourceStatus> {
    let prefixes = markers.registered.iter().map(|_| ("a-".to_owned(), None)).collect();
    sources.statuses(&prefixes, |_| markers.clone(), at(now))
}

fn lines(sources: &SyncSources, markers: &Markers, now: u64) -> Vec<String> {
    source_problems(&statuses(sources, markers, now), at(now))
        .iter()
        .map(|found| found.line())
        .collect()
}

#[test]
fn sync_source_is_reported_after_heartbeat_timeout() {
    let mut sources = SyncSources::new(at(0));
    sources.reported(&without_warnings(working()), &registered(), at(100)).unwrap();
    assert_eq!(lines(&sources, &registered(), 159), [""; 0], "it may be restarting");
    assert_eq!(
        lines(&sources, &registered(), 160),
        ["`sync docker` for the Docker daemon on web1 has stopped or lost its connection, so the \
          rules a-* are not being updated: no heartbeat for 60 s; next: restart `sync docker`; if \
          it is still running, check its log for orchestrator connection errors; if it was stopped \
          intentionally: tradewind rule delete a-sync.heartbeat"]
    );
    assert_eq!(statuses(&sources, &owned(), 160), [], "it is dismissed");
    sources.reported(&without_warnings(working()), &registered(), at(900)).unwrap();
    assert_eq!(lines(&sources, &registered(), 900), [""; 0]);
}

#[test]
fn unregistered_sync_source_is_forgotten_after_timeout() {
    let mut sources = SyncSources::new(at(0));
    assert_eq!(statuses(&sources, &owned(), 999), []);
    sources.reported(&without_warnings(failing()), &owned(), at(1_000)).unwrap();
    assert_eq!(statuses(&sources, &owned(), 1_059)[0].state, SourceState::Live);
    assert_eq!(statuses(&sources, &owned(), 1_060), []);
}

#[test]
fn detects_sync_source_that_died_before_orchestrator_started() {
    let sources = SyncSources::new(at(500));
    assert_eq!(lines(&sources, &registered(), 559), [""; 0]);
    assert!(lines(&sources, &registered(), 560)[0].contains("no heartbeat for at least 60 s"));
    // The marker may arrive from another orchestrator before a heartbeat does.
    let written = BTreeMap::from([("a-".to_owned(), Some(at(900)))]);
    let state = |now| sources.statuses(&written, |_| registered(), at(now))[0].state;
    assert_eq!([state(959), state(960)], [SourceState::Live, SourceState::Silent]);
}

#[test]
fn sync_failures_are_reported_after_timeout() {
    let mut sources = SyncSources::new(at(0));
    sources.reported(&without_warnings(working()), &owned(), at(0)).unwrap();
    sources.reported(&without_warnings(failing()), &owned(), at(59)).unwrap();
    assert_eq!(lines(&sources, &owned(), 59), [""; 0]);

    sources.reported(&without_warnings(failing()), &owned(), at(60)).unwrap();
    let line = lines(&sources, &owned(), 60).remove(0);
    assert!(line.contains("failing for 60 s") && line.ends_with("no socket; next: start Docker"));

    let line = lines(&sources, &registered(), 120).remove(0);
    assert!(line.contains(" last error: no socket; next: start Docker; then restart"), "{line}");

    sources.reported(&without_warnings(working()), &owned(), at(121)).unwrap();
    assert_eq!(lines(&sources, &owned(), 121), [""; 0]);
}

#[test]
fn one_working_replica_keeps_sync_source_healthy() {
    let mut sources = SyncSources::new(at(0));
    for now in (0..3_600).step_by(5) {
        let heartbeat = if now % 10 == 0 { working() } else { failing() };
        sources.reported(&without_warnings(heartbeat), &registered(), at(now)).unwrap();
        assert_eq!(lines(&sources, &registered(), now + 4), [""; 0], "at {now}");
    }
}

#[test]
fn heartbeats_from_other_source_do_not_hide_dead_owner() {
    let mut sources = SyncSources::new(at(0));
    let other = without_warnings(Heartbeat { source: daemon("other"), ..working() });
    sources.reported(&other, &Markers::default(), at(90)).unwrap();
    sources.reported(&other, &registered(), at(100)).unwrap();
    assert_eq!(statuses(&sources, &registered(), 100)[0].state, SourceState::Silent);
}

#[test]
fn number_of_tracked_sync_sources_is_bounded() {
    let (mut sources, none) = (SyncSources::new(at(0)), Markers::default());
    let numbered = |number: usize| Heartbeat { prefix: format!("p{number}-"), ..failing() };

    for number in 0..MAX_SOURCES {
        if number == MAX_WITHOUT_RULES {
            assert_eq!(
                sources.reported(&without_warnings(numbered(number)), &none, at(0)),
                Err(TooManySources)
            );
        }
        let markers = if number < MAX_WITHOUT_RULES { none.clone() } else { owned() };
        sources.reported(&without_warnings(numbered(number)), &markers, at(0)).unwrap();
    }

    assert_eq!(
        sources.reported(&without_warnings(working()), &owned(), at(59)),
        Err(TooManySources)
    );
    sources.reported(&without_warnings(numbered(0)), &none, at(59)).unwrap();
    let problems = lines(&sources, &registered(), 200);
    assert_eq!(problems.len(), 10_001);

    sources.reported(&without_warnings(working()), &none, at(60)).unwrap();
    assert_eq!(sources.heard.len(), 2, "silent sources have made room");
}

#[test]
fn sync_warnings_clear_with_next_clean_heartbeat() {
    let markers = Markers::default();
    let mut sources = SyncSources::new(at(0));
    let report =
        SyncReport { warnings: Vec::from_iter(failing().failure), ..without_warnings(working()) };
    sources.reported(&report, &markers, at(1)).unwrap();
    assert_eq!(sources.warnings(&statuses(&sources, &markers, 1)).len(), 1);
    sources.reported(&without_warnings(working()), &markers, at(2)).unwrap();
    assert!(sources.warnings(&statuses(&sources, &markers, 2)).is_empty());
}

#[test]
fn reports_node_missing_proxy_flag_required_by_sync() {
    let headers = BalancerSettings { trusted_proxies: true, proxy_protocol: false };
    let protocol = BalancerSettings { trusted_proxies: false, proxy_protocol: true };

    for (needed, of_node, flag) in [
        (headers, Some(protocol), Some("--trusted-proxies is not set at fra1")),
        (protocol, Some(headers), Some("--proxy-protocol is not set at fra1")),
        (headers, Some(headers), None),
        (BalancerSettings::default(), Some(BalancerSettings::default()), None),
        // The node has not reported its flags yet.
        (headers, None, Some("Warning")),
        (BalancerSettings::default(), None, None),
    ] {
        let (mut followers, node) = (Followers::default(), samples::hello("fra1"));
        let stream = followers.hello(node.clone(), at(0)).unwrap().0;
        let status = Report { balancer: of_node, ..samples::report(0) };
        followers.report(&node.node, stream, status, samples::at(0), at(1));

        let mut sources = SyncSources::new(at(0));
        let report = SyncReport { balancer: needed, ..without_warnings(working()) };
        sources.reported(&report, &owned(), at(1)).unwrap();

        let statuses = sources.statuses(&BTreeMap::new(), |_| owned(), at(2));
        let found = sources.missing_node_flags(&statuses, &followers);

        assert_eq!(found.len(), usize::from(flag.is_some()), "{found:?}");
        assert!(flag.is_none_or(|flag| format!("{found:?}").contains(flag)), "{found:?}");
    }
}
