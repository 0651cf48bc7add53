//! The reasons why a response is not stored, as `Cache-Status`, metrics and `explain` name them.

use tradewind_model::words;

words! {
    /// Why a response is not stored.
    pub enum Unstored {
        /// The status is specific to one request's conditions or range, such as 304 or 206.
        Status = "status",
        /// The response has `no-store`.
        NoStore = "no_store",
        /// The response has `private`.
        Private = "private",
        /// The response has `Set-Cookie`.
        SetCookie = "set_cookie",
        /// The response has `Vary: *`, or a `Vary` that cannot be used.
        VaryStar = "vary_star",
        /// The response has `Vary: Cookie`, and the request has a cookie.
        VaryCookie = "vary_cookie",
        /// The response is an event stream.
        EventStream = "event_stream",
        /// The response has trailers.
        Trailers = "trailers",
        /// The response states no lifetime, and the rule has none for it.
        NoLifetime = "no_lifetime",
        /// The response has `no-cache`, and no validator.
        NoValidator = "no_validator",
        /// The response is stale already, and has no validator.
        Expired = "expired",
        /// The request has credentials, and the response is not marked as shared.
        Credentials = "credentials",
        /// The request has `no-store`.
        RequestNoStore = "request_no_store",
        /// The response has too many tags.
        TooManyTags = "too_many_tags",
        /// The body is larger than an entry may be.
        TooLarge = "too_large",
        /// Running fetches and slow readers hold the memory of the cache.
        NoMemory = "no_memory",
        /// The body did not arrive completely.
        Incomplete = "incomplete",
        /// A purge covered the response while it was fetched.
        Purged = "purged",
    }
}

impl Unstored {
    /// The reason's name in `Cache-Status`, metrics and the access log.
    pub fn name(self) -> &'static str {
        self.as_str()
    }

    /// The cause for an operator, with the remedy if there is one.
    pub fn explanation(self) -> &'static str {
        match self {
            Unstored::Status => "the response status is specific to a conditional or range request",
            Unstored::NoStore => "the response is marked no-store",
            Unstored::Private => "the response is marked private",
            Unstored::SetCookie => {
                "the response sets a cookie; configure the target to omit Set-Cookie"
            }
            Unstored::VaryStar => {
                "the response's Vary header contains *, an invalid name or more than 32 names"
            }
            Unstored::VaryCookie => "the response has Vary: Cookie, and the request has a cookie",
            Unstored::EventStream => "the response is an event stream",
            Unstored::Trailers => "the response has trailers",
            Unstored::NoLifetime => {
                "the response has no freshness lifetime; configure the target to send max-age, or \
                 set cache.ttl"
            }
            Unstored::NoValidator => {
                "the response is marked no-cache but has no ETag or Last-Modified header"
            }
            Unstored::Expired => {
                "the response is already stale and has no ETag or Last-Modified header"
            }
            Unstored::Credentials => {
                "the request has a cookie or is authenticated; configure the target to send public \
                 or s-maxage if the response is the same for all users, or set cache.sessionCookies"
            }
            Unstored::RequestNoStore => "the request is marked no-store",
            Unstored::TooManyTags => "the response has more than 1,024 tags",
            Unstored::TooLarge => "the response body exceeds 8 MiB or 1/8 of --cache-memory",
            Unstored::NoMemory => {
                "in-flight fetches and slow clients have exhausted the cache memory; increase \
                 --cache-memory"
            }
            Unstored::Incomplete => "the response body was incomplete",
            Unstored::Purged => "the response was purged while it was being fetched",
        }
    }

    /// Whether the next response for the same cache key will probably not be stored either.
    /// Requests for that key should then not wait for each other's responses. Reasons that one
    /// client could trigger for others are excluded.
    pub fn marks_key(self) -> bool {
        !matches!(
            self,
            Unstored::Status
                | Unstored::RequestNoStore
                | Unstored::NoMemory
                | Unstored::Incomplete
                | Unstored::Purged
        )
    }
}
