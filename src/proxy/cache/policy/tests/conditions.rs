//! Conditional requests, and the update of a head by a 304.

use super::*;
use crate::cache::policy::{conditions, stored_head};

#[test]
fn returns_304_only_if_validator_matches() {
    let stored = fields(&format!("etag: \"a,b\" | last-modified: {NOW}"));
    for (sent, expected) in [
        (String::new(), false),
        ("if-none-match: \"x\", W/\"a,b\"".to_owned(), true),
        ("if-none-match: *".to_owned(), true),
        (format!("if-none-match: \"a\" | if-modified-since: {NOW}"), false),
        (format!("if-modified-since: {NOW}"), true),
        ("if-modified-since: Sun, 09 Sep 2001 01:46:39 GMT".to_owned(), false),
        ("if-modified-since: today".to_owned(), false),
    ] {
        let is_not_modified = |status| conditions::is_not_modified(&fields(&sent), status, &stored);
        assert_eq!(is_not_modified(StatusCode::OK), expected, "{sent}");
        assert!(!is_not_modified(StatusCode::NOT_FOUND), "{sent}");
    }
}

#[test]
fn if_range_requires_strong_validator() {
    for (condition, stored, expected) in [
        ("\"a\"", "etag: \"a\"".to_owned(), true),
        ("\"a\"", "etag: W/\"a\"".to_owned(), false),
        ("W/\"a\"", "etag: W/\"a\"".to_owned(), false),
        (NOW, format!("last-modified: {NOW} | date: {IN_A_MINUTE}"), true),
        (NOW, format!("last-modified: {NOW} | date: {NOW}"), false),
        (IN_A_MINUTE, format!("last-modified: {NOW} | date: {IN_A_MINUTE}"), false),
    ] {
        let sent = fields(&format!("if-range: {condition}"));
        assert_eq!(conditions::range_applies(&sent, &fields(&stored)), expected, "{stored}");
    }
}

#[test]
fn revalidation_fails_if_304_has_different_etag() {
    for (stored, named, expected) in [
        ("etag: \"a\"", "", true),
        ("etag: W/\"a\"", "etag: \"a\"", true),
        ("etag: \"a-gzip\"", "etag: \"a\"", true),
        ("etag: \"a\"", "etag: \"b\"", false),
    ] {
        assert_eq!(conditions::confirms(&fields(stored), &fields(named)), expected, "{named}");
    }
}

#[test]
fn revalidation_updates_headers_except_content_length_and_encoding() {
    let received = "a: 1 | a: 2 | b: 1 | b: 2 | age: 9 | content-length: 5 | x-request-id: 1";
    let stored = stored_head::copy(&fields(received), WALL);
    let kept = "a: 1 | a: 2 | content-length: 5";
    assert_eq!(stored, fields(&format!("{kept} | b: 1 | b: 2 | age: 9 | date: {NOW}")));

    let not_modified = fields("b: 3 | content-length: 0 | content-encoding: br | x-request-id: 2");
    let updated = stored_head::updated(&stored, &not_modified, WallTime(WALL.0 + 60_000));
    assert_eq!(updated, fields(&format!("{kept} | b: 3 | date: {IN_A_MINUTE}")));
}
