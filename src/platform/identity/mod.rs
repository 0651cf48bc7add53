//! Who speaks over a control connection: certificates of the cluster's own authority, and tokens.
//!
//! The cluster key certifies the authority (`authority`), the authority certifies nodes and
//! orchestrators (`name` says what a certificate holds), and `tls` verifies both. Tokens (`grant`)
//! are statements that the cluster key signed: a join token for one node or for a group of nodes
//! (`group_token`), an access token for a person or a program. So whoever knows the cluster key can
//! verify everything, and nothing secret is stored. Knows no ports and no endpoints.

pub mod authority;
pub mod grant;
pub mod group_token;
pub mod host_expression;
pub mod hosts;
pub mod name;
pub mod pools;
pub mod sealing;
pub mod stream;
pub mod tls;
pub mod token_record;
