//! Who speaks over a control connection: certificates of the cluster's own authority, and tokens.
//!
//! The cluster key certifies the authority (`authority`), the authority certifies nodes and
//! orchestrators (`name` says what a certificate holds), and `tls` verifies both. Tokens (`grant`)
//! are statements that the cluster key signed: a join token for one node or for a group of nodes
//! (`group_token`), an access token for a person or a program. So whoever knows the cluster key can
//! verify everything, and nothing secret is stored. Knows no ports and no endpoints.

pub(crate) mod authority;
pub(crate) mod grant;
pub(crate) mod group_token;
pub(crate) mod host_expression;
pub(crate) mod hosts;
pub(crate) mod name;
pub(crate) mod pools;
pub(crate) mod sealing;
pub(crate) mod stream;
pub(crate) mod tls;
