//! Tables and property tests of the cache's decisions.
