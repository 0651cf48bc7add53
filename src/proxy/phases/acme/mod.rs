//! ACME HTTP-01 challenges, which are answered before any rule applies.

pub(in crate::proxy) mod answer;
pub(crate) mod challenges;
