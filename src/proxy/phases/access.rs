//! The filters that can answer a request before its rule does: `access`, `redirect`, and the
//! preflights of `cors`.

use http::Method;
use tradewind_rules::filters::{AnswerRequest, FilterAnswer};

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::phases::redirect;
use crate::phases::url_template::Filler;
use crate::transport::failure::RequestFailure;

/// Ends the request if an `access`, `redirect` or `cors` filter refuses or answers it.
pub(crate) fn check(exchange: &Exchange) -> Result<(), LocalReply> {
    let Some(filters) = exchange.filters() else { return Ok(()) };
    if !filters.answer.applying(&exchange.input).any(|it| it.may_answer(&exchange.parts.method)) {
        return Ok(());
    }

    let url = exchange.url();
    let asked = exchange.match_input(&url);
    let filler = Filler { url: &url, asked: &asked, input: &exchange.input, headers: exchange };
    let reply = |filter| reply_of(filter, exchange.prefix, &filler, &exchange.parts.method);
    filters.answer.applying(&exchange.input).find_map(reply).map_or(Ok(()), Err)
}

/// Returns the reply of one filter, if it has one. `prefix` is the length of the path prefix that
/// the rule has matched.
pub(super) fn reply_of(
    filter: &dyn AnswerRequest,
    prefix: Option<usize>,
    filler: &Filler<'_>,
    method: &Method,
) -> Option<LocalReply> {
    match filter.answer(filler.asked)? {
        FilterAnswer::Refuse(status) => Some(RequestFailure::Denied(status).into()),
        FilterAnswer::Close => Some(RequestFailure::Closed.into()),
        FilterAnswer::Redirect(rule) => match filler.redirect(rule) {
            Ok(mut rule) => {
                // Keep the port if the request came to a named port. That port also accepts TLS,
                // and port 443 has different rules.
                if filler.asked.port.is_some() && rule.host.is_none() && rule.port.is_none() {
                    rule.to_mut().port = filler.url.authority.port();
                }
                redirect::respond_elsewhere(&rule, prefix, filler.url, method).map(LocalReply::from)
            }
            Err(failure) => Some(failure.into()),
        },
        FilterAnswer::Head(head) => Some(head.map(|()| ProxyBody::empty()).into()),
    }
}
