//! Which rule and which target a request goes to.
//!
//! To find the rule, put each [`table::Route`] into a [`table::Table`], and look up a
//! [`matcher::MatchInput`]. To choose a target, keep a [`cell::TargetCell`] for each target and a
//! [`selector::Selector`] for each rule. Call [`pick::pick`], and then report the attempt with
//! [`begin_for`](cell::TargetCell::begin_for) and [`finish`](cell::TargetCell::finish).

pub mod budget {
    pub use tradewind_routing::compat::Budget;
}

pub mod cache {

    pub mod conditions {
        pub use tradewind_routing::cache::conditions::{
            add_validators, confirms, has_validator, is_for_target, is_not_modified,
            not_modified_head, range_applies, remove,
        };
    }

    pub mod credentials {
        pub use tradewind_routing::cache::credentials::{Audience, Credentials};
    }

    pub mod freshness {
        pub use tradewind_routing::cache::freshness::{
            DEFAULT_STALE_IF_ERROR, Freshness, MAX_UNCONFIRMED, MAX_UNCONFIRMED_ALONE, Timing,
            is_error,
        };
    }

    pub mod resource {
        pub use tradewind_routing::cache::resource::Resource;
    }

    pub mod settings {
        pub use tradewind_routing::cache::settings::{CacheSettings, ParentChoice};
    }

    pub mod stamps {
        pub use tradewind_routing::cache::stamps::{Stamp, Stamps, Subject, Verdict};
    }

    pub mod stored_head {
        pub use tradewind_routing::cache::stored_head::{copy, updated};
    }

    pub mod tags {
        pub use tradewind_routing::cache::tags::{MAX_TAGS, Tags, remove_fields};
    }

    pub mod terms {
        pub use tradewind_routing::cache::terms::{CacheRequest, Terms};
    }

    pub mod unstored {
        pub use tradewind_routing::cache::unstored::Unstored;
    }

    pub mod vary {
        pub use tradewind_routing::cache::vary::{RequestFields, Variant, reduce_accept_encoding};
    }
}

pub mod captures {
    pub use tradewind_routing::matching::captures::{Captured, Capturing, SUBDOMAIN, names};
}

pub mod cell {
    pub use tradewind_routing::balance::{Availability as Standing, TTL};
    pub use tradewind_routing::compat::{Attempt, TargetCell, Witness};
}

pub mod condition {
    pub use tradewind_routing::matching::condition::{
        Condition, Conditions, FurtherMatcher, Unmet,
    };
}

pub mod estimate {
    pub use tradewind_routing::balance::{Cost, TTL};
    pub use tradewind_routing::compat::{Snapshot, Typical};
}

pub mod explain {
    pub use tradewind_routing::balance::explain::Explained;
    pub use tradewind_routing::compat::{explain, explain_levels};
}

pub mod expression {
    pub use tradewind_routing::matching::expression::{
        RegexRefused, can_match_a_path, compile, compile_capturing, compile_search, compiled_bytes,
        compiled_search_bytes,
    };
}

pub mod handicap {
    pub use tradewind_routing::compat::Handicap;
}

pub mod hash {
    pub use tradewind_routing::balance::hash::identity;
}

pub mod levels {
    pub use tradewind_routing::balance::levels::{LeftOut, Level, Levels};
    pub use tradewind_routing::compat::{keeps_client, weights};
}

pub mod matcher {
    pub use tradewind_routing::compat::{Asked, MatchInput, allows};
    pub use tradewind_routing::matching::matcher::{Rank, RegexRefused, compile, covers, normal};
}

pub mod outcome {
    pub use tradewind_routing::compat::Outcome;
}

pub mod parents {
    pub use tradewind_routing::cache::parents::{
        Distances, Legs, NoParent, Placement, RegionChoice, TRIED_PARENTS, rank,
    };
}

pub mod pick {
    pub use tradewind_routing::balance::pick::{ChosenSet, Criteria, NoneReady, Picked, Steering};
    pub use tradewind_routing::compat::{
        Candidate, How, choose_set, pick, pick_steered, stops_before_priority, unmeasured,
        unmeasured_steered,
    };
}

pub mod pools {
    pub use tradewind_routing::compat::Pools;
    pub use tradewind_routing::pools::PoolUsers;
}

pub mod prior {
    pub use tradewind_routing::balance::prior::{PeerReport, Prior, triangulate};
    pub use tradewind_routing::compat::PeerWord;
}

pub mod rate_limit {
    pub use tradewind_routing::rate_limit::Bucket;
}

pub mod readiness {
    pub use tradewind_routing::readiness::{FAILURE_DELAY, Hysteresis, RECOVERY_DELAY, Usability};
}

pub mod readings {
    pub use tradewind_routing::balance::Readings;
}

pub mod regex_sizes {
    pub use tradewind_routing::compat::regex_bytes as of_rule;
    pub use tradewind_routing::matching::regex_sizes::RegexSizes;
}

pub mod rejected {
    pub use tradewind_routing::compat::{is_for_host, rejected};
    pub use tradewind_routing::matching::rejected::{Mismatch, Rejected};
}

pub mod selector {
    pub use tradewind_routing::balance::SetNumber;
    pub use tradewind_routing::compat::Selector;
}

pub mod sets {
    pub use tradewind_routing::balance::sets::{SetName, SetNumber};
    pub use tradewind_routing::compat::number;
}

pub mod shadowing {
    pub use tradewind_routing::matching::shadowing::Shadowing;
}

pub mod sticky {
    pub use tradewind_routing::balance::sticky::{CookieKey, CookieValues, Visit};
}

pub mod table {
    pub use tradewind_routing::compat::{Matched, Route, Table};
}
