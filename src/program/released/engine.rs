//! The deterministic state machines of nodes and orchestrators.

pub use tradewind_engine::Engine;

pub mod adoption {
    pub use tradewind_engine::commits::adoption::Adoption;
}

pub mod auth_problems {
    pub use tradewind_engine::problems::auth_problems::auth_problems;
}

pub mod cache_figures {
    pub use tradewind_engine::traffic::cache_figures::{CacheSums, RuleCacheSums};
}

pub mod certificate_states {
    pub use tradewind_engine::problems::certificate_states::{
        CertificateState, CertificateStates, CertificateStatus,
    };
}

pub mod clocks {
    pub use tradewind_engine::problems::clocks::Clocks;
}

pub mod colleagues {
    pub use tradewind_engine::problems::colleagues::Colleagues;
}

pub mod commits {
    pub use tradewind_engine::commits::sequencer::{
        Answer, Commits, Decision, Filed, FiledKind, Intent, IntentResult, Outcome, Write,
    };
}

pub mod config {
    pub use tradewind_engine::config::{
        EngineConfig, Keep, NamedOrchestrators, Pace, Status, StoredState, Topology,
    };
}

pub mod credentials {
    pub use crate::released::problems::{former_key_problem, old_token_problems};
    pub use tradewind_engine::problems::credentials::peer_auth_problem;
}

pub mod expiry {
    pub use crate::released::problems::{certificate_problems, token_problems};
}

pub mod fence {
    pub use tradewind_engine::commits::fence::{Fence, HeadVerdict, judge_head};
}

pub mod filed {
    pub use tradewind_engine::commits::filed::{Filed, FiledKind};
}

pub mod fleet_certificates {
    pub use crate::released::problems::{
        of_other_ca, ordered_certificate_problems as certificate_problems,
    };
    pub use tradewind_engine::problems::fleet_certificates::{
        account_failure, older_nodes, skipped_hosts, superseded,
    };
}

pub mod fleet_traffic {
    pub use tradewind_engine::traffic::fleet_traffic::{
        FleetTraffic, Median, NodeTraffic, Refused, RuleSums, STEP, Step, Sums, TargetPlace, WINDOW,
    };
}

pub mod followers {
    pub use tradewind_engine::fleet::followers::{
        Follower, Followers, Forgetting, Gate, Since, StreamId, reconnect_spread,
    };
}

pub mod groups {
    pub use crate::released::problems::group_problems;
    pub use tradewind_engine::problems::groups::{
        Group, RECONNECT_GRACE, departed, groups, groups_with_token_of,
    };
}

pub mod known_heads {
    pub use tradewind_engine::commits::known_heads::{KnownHeads, Line};
}

pub mod level_problems {
    pub use crate::released::problems::level_problems;
    pub use tradewind_engine::problems::level_problems::standbys_in_use;
}

pub mod log_copy {
    pub use tradewind_engine::commits::log_copy::TakenOver;
}

pub mod log_entry {
    pub use tradewind_engine::commits::log_entry::LogEntry;
}

pub mod merge {
    pub use tradewind_engine::merge::{Merge, merge};
}

pub mod node_state {
    pub use tradewind_engine::fleet::node_state::{
        Condition, NodeState, Observation, SAME_NAME, Severity, conditions, is_lost,
        longest_silence, node_state,
    };
}

pub mod overview {
    pub use tradewind_engine::traffic::overview::{
        Failure, Overview, Rules, TargetOverview, TargetState,
    };
}

pub mod port {
    pub use tradewind_engine::port::{
        Changed, Effect, Event, Expected, HandWrite, Input, OverrideWrite, PullWhat, Pulled,
        StreamMessage, Ticket, WriteRefused, Written,
    };
}

pub mod problems {
    pub use crate::released::problems::node_problems;
    pub use tradewind_engine::fleet::problem::Problem;
}

pub mod propagation {
    pub use tradewind_engine::fleet::propagation::{Propagation, Spread};
}

pub mod protection {

    pub mod auth_services {
        pub use tradewind_engine::protection::auth_services::{
            REMEDY, auth_service_warning, protected_auth_service,
        };
    }

    pub mod older_jwt {
        pub use tradewind_engine::protection::older_jwt::refused_tokens;
        pub use tradewind_model::rule::outline::is_compared_differently;
    }

    pub mod older_nodes {
        pub use tradewind_engine::protection::older_nodes::{
            Held, NodesTooOld, check_formats, check_sites, has_older_nodes, open_hosts,
        };
    }

    pub mod order {
        pub use tradewind_engine::protection::order::{order_overrides, prerequisites};
    }

    pub mod outline {
        pub use tradewind_model::rule::outline::{
            Outline, OutlineReader, Protection, ProtectionKind, RuleChange,
        };
    }

    pub mod scope {
        pub use tradewind_engine::protection::scope::{Scope, ServedHosts, SiteIndex};
    }

    pub mod warnings {
        pub use tradewind_engine::protection::warnings::{
            UNENFORCED_REMEDY, Warning, applies_nowhere, removed_protection, unenforced_protection,
        };
    }
}

pub mod purges {

    pub mod cursor {
        pub use tradewind_engine::purges::cursor::Cursor;
    }

    pub mod issuer {
        pub use tradewind_engine::purges::issuer::{
            BATCH_INTERVAL, BatchSigner, Issuer, MAX_QUEUED_BYTES, Receipt,
        };
    }

    pub mod logs {
        pub use tradewind_engine::purges::logs::{
            Inserted, LOG_RETENTION, MAX_PAGE_BATCHES, PurgeLogs, RETAINED_BYTES,
        };
    }

    pub mod port {
        pub use tradewind_engine::purges::port::{PurgeEffect, PurgeInput, PurgeRefused};
    }

    pub mod progress {
        pub use tradewind_engine::purges::progress::{MAX_NAMES, NodeNames, Progress};
    }
}

pub mod readiness {
    pub use crate::released::problems::{drain_notices, drain_problems, not_ready_problems};
    pub use tradewind_engine::problems::readiness::{
        DrainedRegion, NotReadyNodes, ReadyRule, RequiredRule, ignored_rule_problems,
        not_ready_regions, refused_check_problems, unreported_nodes,
    };
}

pub mod recovery {
    pub use tradewind_engine::commits::recovery::{
        Consent, Offer, RecoverError, Recovered, named_ledger, offered_ledger,
    };
}

pub mod refusal_problems {
    pub use tradewind_engine::problems::refusal_problems::{
        ERROR_PERIOD, Versions, refusal_problems, suspects,
    };
}

pub mod refusals {

    pub mod changes {
        pub use tradewind_engine::refusals::changes::{BLAME_PERIOD, PastVersion, Versions};
    }

    pub mod figures {
        pub use tradewind_engine::refusals::figures::{
            RefusalFigures, RefusalStep, RefusalSums, RefusedShare,
        };
    }

    pub mod history {
        pub use tradewind_engine::refusals::history::RefusalHistory;
    }
}

pub mod refused_clients {
    pub use tradewind_engine::problems::refused_clients::refused_clients;
}

pub mod relay_problems {
    pub use crate::released::problems::{relay_problems, relay_problems_of_rule};
}

pub mod relay_regions {
    pub use tradewind_engine::problems::relay_regions::{RelayRegions, relay_address};
}

pub mod relay_states {
    pub use tradewind_engine::problems::relay_states::{
        RelayCondition, RelayOverview, cut_off_nodes, relay_overviews,
    };
}

pub mod relay_warnings {
    pub use tradewind_engine::problems::relay_warnings::{RelayUse, relay_warnings};
}

pub mod relays {
    pub use tradewind_engine::relays::{
        AnnouncedRelay, AnnouncedRelays, announced, for_node, is_revoked,
    };

    pub mod directory {
        pub use tradewind_engine::relays::directory::{KnownRelay, RelayDirectory, RelayId};
        pub use tradewind_model::protocol::relay::ProbeAnswer;
    }

    pub mod health {
        pub use tradewind_model::protocol::relay::RelayState;
    }

    pub mod parents {
        pub use tradewind_engine::relays::parents::ParentHealth;
    }

    pub mod purged {
        pub use tradewind_model::protocol::required_purges::{MAX_LISTED_LOGS, RequiredPurges};
    }
}

pub mod releases {
    pub use tradewind_engine::problems::releases::mixed_releases;
}

pub mod rollout {

    pub mod comparison {
        pub use tradewind_engine::rollout::comparison::{Verdict, judge, slower, worse};
    }

    pub mod decision {
        pub use tradewind_engine::rollout::decision::{
            ABSENCE, Decision, ENOUGH, LEAST_TIME, Situation, decide,
        };
    }

    pub mod evidence {
        pub use tradewind_engine::rollout::evidence::{Part, against};
    }

    pub mod figures {
        pub use tradewind_engine::rollout::figures::{
            FEW, Group, Groups, Others, RolloutTraffic, Single,
        };
    }

    pub mod stages {
        pub use tradewind_engine::rollout::stages::{
            Member, Step, included, next, replacement, with_node,
        };
    }
}

pub mod sync_sources {
    pub use crate::released::problems::source_problems;
    pub use tradewind_engine::problems::sync_sources::{
        SourceState, SourceStatus, SyncSources, TooManySources,
    };
}

pub mod times {
    pub use tradewind_engine::times::{PACE, Pace, TIMES, Times};
}

pub mod traffic_problems {
    pub use tradewind_engine::problems::traffic_problems::traffic_problems;
}

pub mod uploads {
    pub use crate::released::problems::{expiry_problems, exposed_problem};
    pub use tradewind_engine::problems::uploads::{displaced_problem, older_nodes_problem};
}

pub mod usage {
    pub use tradewind_engine::traffic::usage::{SeenReports, UsageGossip, UsageSums};
}

pub mod usage_delay {
    pub use tradewind_engine::traffic::usage_delay::{NodeDelays, SenderDelay};
}

pub mod write {
    pub use tradewind_engine::commits::write::{Answer, Intent, IntentResult, Outcome, Write};
}

pub mod write_error {
    pub use tradewind_engine::commits::write_error::{Fault, FaultKind, Faults, WriteError};
}

pub mod write_memory {
    pub use tradewind_engine::commits::write_memory::{Remembered, WriteMemory, WritePrint};
}
