//! How a rule chooses among its targets: the settings under `balance`.

/// How a target is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// The one that answers fastest from here.
    #[default]
    Latency,
    /// The one with the fewest requests in flight per weight, of two drawn.
    LeastRequests,
    /// In turn, by weight.
    RoundRobin,
    /// The first one that is ready, in the order written.
    First,
    /// The same one for the same key.
    Hash(HashKey),
}

/// What the hash policy hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashKey {
    /// The value of this header.
    Header(String),
    /// The value of this cookie.
    Cookie(String),
    /// The client's address.
    ClientIp,
}
