//! The kinds of problems, with their topics and headlines. `docs/reference/problems.md` says what
//! they mean.

use tradewind_model::words;

words! {
    /// What kind of problem a finding is. Scripts and alerts match these words, so they never change.
    #[allow(missing_docs, reason = "the manual describes each kind")]
    pub enum ProblemKind {
        // Requests
        RuleFails = "rule_fails",
        UnlistedCell = "unlisted_cell",
        RuleHangs = "rule_hangs",
        RuleSlow = "rule_slow",
        RejectionsRose = "rejections_rose",
        ResponsesChanged = "responses_changed",
        RefusalsRose = "refusals_rose",
        CredentialsRefused = "credentials_refused",
        LimitRefusesMost = "limit_refuses_most",
        MostlyRefused = "mostly_refused",
        RateLimited = "rate_limited",
        TenantRefused = "tenant_refused",
        NoResponses = "no_responses",
        TrafficStopped = "traffic_stopped",
        CacheServesStale = "cache_serves_stale",
        CacheDropsCookie = "cache_drops_cookie",
        CacheCookieMisses = "cache_cookie_misses",

        // Targets and relays
        TargetUnreachable = "target_unreachable",
        TargetEjected = "target_ejected",
        ReplicasFailing = "replicas_failing",
        TargetOutOfService = "target_out_of_service",
        TargetRejects = "target_rejects",
        TargetSlow = "target_slow",
        TargetNameGone = "target_name_gone",
        NoTargets = "no_targets",
        MirrorEmpty = "mirror_empty",
        TargetForbidden = "target_forbidden",
        InternalRuleMissing = "internal_rule_missing",
        PoolUnknown = "pool_unknown",
        PoolTooLarge = "pool_too_large",
        NoAllowedTarget = "no_allowed_target",
        StandbyInUse = "standby_in_use",
        Overflowing = "overflowing",
        RoleVacant = "role_vacant",
        RoleConflict = "role_conflict",
        HomesDiffer = "homes_differ",
        RelayMissing = "relay_missing",
        RelayUnreachable = "relay_unreachable",
        RelayRefuses = "relay_refuses",
        RelayNeedsCertificate = "relay_needs_certificate",
        Detour = "detour",
        FallbackInUse = "fallback_in_use",
        RelayCutOff = "relay_cut_off",
        RelayDegraded = "relay_degraded",

        // Nodes
        NodeGone = "node_gone",
        NodeSilent = "node_silent",
        NodeBehind = "node_behind",
        ClientsLost = "visitors_lost",
        NodeFails = "node_fails",
        NodeLacksCpu = "node_lacks_cpu",
        NodeOverloaded = "node_overloaded",
        NodeFull = "node_full",
        ConnectionsFail = "connections_fail",
        RequestsUnrouted = "requests_unrouted",
        Alarm = "alarm",
        RuleRejected = "rule_rejected",
        RulesFileInvalid = "rules_file_invalid",
        RulesFileHidden = "rules_file_hidden",
        NoNeighbours = "no_neighbours",
        NodeFedByNeighbour = "node_fed_by_neighbour",
        Provisional = "provisional",
        Clock = "clock",
        GroupLost = "group_lost",
        GroupNodesLost = "group_nodes_lost",
        NodeRevoked = "node_revoked",
        NodeRefused = "node_refused",
        CallRefused = "call_refused",
        ZoneMissing = "zone_missing",
        MixedVersions = "mixed_versions",

        // Readiness and maintenance
        NotReady = "not_ready",
        DrainWithoutEffect = "drain_without_effect",
        AllRegionsDrained = "all_regions_drained",
        ReadyRuleIgnored = "ready_rule_ignored",
        ReadyChecksRefused = "ready_checks_refused",
        RegionDrained = "region_drained",
        Maintenance = "maintenance",

        // Rules and sync
        RuleNeverMatches = "rule_never_matches",
        RuleUnsafe = "rule_unsafe",
        UpgradeChangesRule = "upgrade_changes_rule",
        ProtectionUnused = "protection_unused",
        AuthUnavailable = "auth_unavailable",
        AuthDegraded = "auth_degraded",
        ProtectionOptional = "protection_optional",
        ProtectionBypassed = "protection_bypassed",
        PassthroughClosed = "passthrough_closed",
        PortUnknown = "port_unknown",
        PortConflict = "port_conflict",
        AuthServiceProtected = "auth_service_protected",
        ApprovalsByUrl = "approvals_by_url",
        RuleConflict = "rule_conflict",
        Archived = "archived",
        SyncFailing = "sync_failing",
        SyncSilent = "sync_silent",
        BalancerNotTrusted = "balancer_not_trusted",
        SyncWarning = "sync_warning",

        // Certificates
        HostWithoutCertificate = "host_without_certificate",
        CertificateRejected = "certificate_rejected",
        CertificateMissing = "certificate_missing",
        ClientCaExpires = "client_ca_expires",
        CertificateExpires = "certificate_expires",
        CertificateNotRenewed = "certificate_not_renewed",
        CertificatesOfPreviousCa = "certificates_of_former_ca",
        CertificateDisplaced = "certificate_displaced",
        CertificatesExposed = "certificates_exposed",
        AcmeAccount = "acme_account",
        AcmeDiffers = "acme_differs",
        CertificatesSkipped = "certificates_skipped",
        CertificatesReplaced = "certificates_replaced",

        // Orchestrators and credentials
        Fenced = "fenced",
        StoreUnavailable = "store_unavailable",
        DiskFull = "disk_full",
        EtcdMemberGone = "etcd_member_gone",
        OrchestratorGone = "orchestrator_gone",
        OrchestratorUnhealthy = "orchestrator_trouble",
        TokenKeyRetired = "token_key_retired",
        TokenOfRevokedIssuer = "token_of_revoked_issuer",
        TokenExpires = "token_expires",
        TokenRevoked = "token_revoked",
        PreviousKey = "former_key",
        OldToken = "old_token",
        PeerAuth = "peer_auth",
        NotifyFailing = "notify_failing",
        More = "more",
    }
}

/// What the problems of a kind are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The requests of a rule.
    Requests,
    /// The requests that a rule or site refuses.
    Refusals,
    /// The targets and services that rules need to serve requests.
    Targets,
    /// One node.
    Node,
}

/// The topic and headline wording of a kind of problem that affects clients.
#[derive(Clone, Copy, Debug)]
pub struct KindFacts {
    /// What problems of this kind are about.
    pub topic: Topic,
    /// The words that follow the subject in a headline, in the singular and in the plural.
    pub titles: [&'static str; 2],
}

impl ProblemKind {
    /// Returns the kind's topic and headline wording, or `None` if a finding's own text is its
    /// headline.
#[rustfmt::skip]
    pub fn facts(self) -> Option<KindFacts> {
        use ProblemKind::*;
        use Topic::{Node, Refusals, Requests, Targets};

        let (topic, titles) = match self {
            RuleFails => (Requests, ["fails for", "fail for"]),
            UnlistedCell => (Requests, ["lists no internal rule for", "list no internal rule for"]),
            RuleHangs => (Requests, ["hangs for", "hang for"]),
            RuleSlow => (Requests, ["is slow for", "are slow for"]),
            RejectionsRose => (Requests, ["rejects", "reject"]),
            ResponsesChanged => (Requests, ["sends redirects or empty pages for", "send redirects or empty pages for"]),
            RefusalsRose | CredentialsRefused | LimitRefusesMost => (Refusals, ["refuses", "refuse"]),

            TargetUnreachable => (Targets, ["has a target that is down", "have a target that is down"]),
            TargetEjected => (Targets, ["has a partly unusable target", "have a partly unusable target"]),
            TargetRejects => (Targets, ["has a target that rejects requests", "have a target that rejects requests"]),
            TargetSlow => (Targets, ["has a slow target", "have a slow target"]),
            TargetNameGone => (Targets, ["has a target without a DNS record", "have a target without a DNS record"]),
            TargetOutOfService => (Targets, ["has a target that is being deployed", "have a target that is being deployed"]),
            ReplicasFailing => (Targets, ["has failing replicas", "have failing replicas"]),
            FallbackInUse => (Targets, ["needs relays to reach a target", "need relays to reach a target"]),
            NoTargets => (Targets, ["has no target to serve requests", "have no target to serve requests"]),
            InternalRuleMissing => (Targets, ["uses an internal rule that is missing", "use internal rules that are missing"]),
            RoleVacant => (Targets, ["has no target with its role", "have no target with their role"]),
            RoleConflict => (Targets, ["has conflicting claims to its role", "have conflicting claims to their role"]),
            AuthUnavailable => (Targets, ["cannot authenticate clients"; 2]),

            NodeGone => (Node, ["has disconnected, and may be down", "have disconnected, and may be down"]),
            NodeSilent => (Node, ["has stopped reporting, and may be frozen", "have stopped reporting, and may be frozen"]),
            NodeBehind => (Node, ["serves outdated rules", "serve outdated rules"]),
            NodeFedByNeighbour => (Node, ["gets rules only from neighbours", "get rules only from neighbours"]),
            NodeOverloaded => (Node, ["is overloaded and shedding requests", "are overloaded and shedding requests"]),
            NodeFull => (Node, ["is refusing new connections", "are refusing new connections"]),
            NodeLacksCpu => (Node, ["is short of CPU", "are short of CPU"]),
            _ => return None,
        };
        Some(KindFacts { topic, titles })
    }

    /// Whether this kind is a failure of individual rules, whose notifications `notify: false`
    /// suppresses.
    pub fn is_failure_of_rules(self) -> bool {
        self.facts().is_some_and(|it| it.topic != Topic::Node)
    }
}
