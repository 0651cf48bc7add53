//! The `Date` header of responses, which each thread formats once a second.

use std::cell::RefCell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::HeaderValue;

/// The current date (RFC 9110, section 6.6.1).
pub(crate) fn now() -> HeaderValue {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    LAST.with_borrow_mut(|(at, value)| {
        if *at != since {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(since));
            if let Ok(date) = HeaderValue::from_bytes(text.as_bytes()) {
                *at = since;
                *value = date;
            }
        }
        value.clone()
    })
}

thread_local! {
    static LAST: RefCell<(u64, HeaderValue)> =
        const { RefCell::new((u64::MAX, HeaderValue::from_static(""))) };
}
