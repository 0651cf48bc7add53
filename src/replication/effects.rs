//! The interface of a node's engine: every `Input` that it handles and every `Effect` that it
//! requests.
//!
//! The engine does no IO. Its caller, the *driver*, carries out each effect and passes the result
//! back as an input. For example, `Effect::Pull` ends with `Input::PullAnswered` or
//! `Input::PullFailed`, and a `Ticket` pairs the effect with its result. Every effect that starts
//! work has such an input, and the engine has a timer in case that input never arrives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tradewind_model::ids::{NodeId, PeerAddr, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::{Beacon, Position};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::writer::WriterKey;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::follow::{Hello, RejectedRule, Report, Settled, Welcome};
use tradewind_model::protocol::peer::PeerCard;
use tradewind_model::protocol::purge_batch::PurgeUpdate;

use crate::purges::effects::{PurgeEffect, PurgeInput};

/// Pairs a request with its result. A ticket is never reused during the life of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Everything that can happen to a node's engine.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed. The driver sends this when `Engine::deadline` is reached, and may send it
    /// at any other time.
    Tick,

    /// The orchestrator has accepted the stream that `OpenStream` requested.
    StreamOpened {
        /// The ticket of the `OpenStream` effect.
        ticket: Ticket,
        /// The orchestrator's first message.
        welcome: Welcome,
    },
    /// The stream could not be opened, or broke. Ends an `OpenStream`.
    StreamClosed {
        /// The ticket of the `OpenStream` effect.
        ticket: Ticket,
    },
    /// The result of `MeasureOrchestrators` for one orchestrator.
    OrchestratorMeasured {
        /// The URL of the orchestrator.
        url: Arc<str>,
        /// The connect time, or `None` if connecting failed.
        time: Option<Duration>,
    },
    /// A message has arrived on the open stream.
    Stream {
        /// The ticket of the `OpenStream` effect.
        ticket: Ticket,
        /// The orchestrator's message.
        message: StreamMessage,
    },

    /// A peer has sent a digest. The engine answers at once with `ReplyDigest`.
    DigestReceived {
        /// A ticket that the driver chooses, and that `ReplyDigest` repeats.
        ticket: Ticket,
        /// The peer's digest.
        digest: Digest,
    },
    /// A peer has replied to `SendDigest`.
    DigestAnswered {
        /// The peer that the digest was sent to.
        to: PeerAddr,
        /// The peer's reply.
        reply: DigestReply,
        /// The time from the first byte of the request to the last byte of the response.
        rtt: Duration,
    },
    /// A `SendDigest` has failed.
    DigestFailed {
        /// The peer that the digest was sent to.
        to: PeerAddr,
    },
    /// A peer has answered a `Pull`.
    PullAnswered {
        /// The ticket of the `Pull` effect.
        ticket: Ticket,
        /// The contents of the response.
        pulled: Pulled,
    },
    /// A `Pull` has failed.
    PullFailed {
        /// The ticket of the `Pull` effect.
        ticket: Ticket,
    },
    /// A peer has answered `FetchNeighbours`.
    NeighboursAnswered {
        /// The peer that was asked.
        from: PeerAddr,
        /// The peer's description of itself, if it sent one.
        card: Option<PeerCard>,
        /// The peer's neighbours, without the addresses that the driver's policy forbids.
        list: Vec<PeerCard>,
        /// The time from the first byte of the request to the last byte of the response.
        rtt: Duration,
    },
    /// A `FetchNeighbours` has failed.
    NeighboursFailed {
        /// The peer that was asked.
        from: PeerAddr,
    },

    /// A client writes rules at this node while no orchestrator is reachable. The engine creates
    /// overrides, and answers with `AnswerWrite`.
    WriteByHand {
        /// A ticket that the driver chooses, and that `AnswerWrite` repeats.
        ticket: Ticket,
        /// The writes, which are applied atomically.
        writes: Vec<OverrideWrite>,
        /// The key that signs on behalf of the client whose token authorised the write. `None` if
        /// the node writes in its own name.
        writer: Option<WriterKey>,
        /// The current wall-clock time.
        wall: WallTime,
    },
    /// A client sets or removes overlays. The engine answers with an `AnswerWrite` whose list of
    /// versions is empty.
    SetOverlays {
        /// A ticket that the driver chooses, and that `AnswerWrite` repeats.
        ticket: Ticket,
        /// The data and expiry time of each overlay, or `None` to remove it. The changes are
        /// applied atomically.
        overlays: Vec<(RuleId, Option<(Bytes, Moment)>)>,
    },
    /// The rules file has been read.
    FileRead {
        /// The data of all rules that the file now contains.
        rules: BTreeMap<RuleId, Bytes>,
        /// The current wall-clock time.
        wall: WallTime,
    },

    /// The driver has completed an `Activate`.
    Activated {
        /// The ledger position that is in use now.
        position: Option<Position>,
        /// All rules whose newest version could not be activated.
        rejected: Vec<RejectedRule>,
    },
    /// The driver has completed a `Store` that has a ticket.
    Stored {
        /// The ticket of the `Store` effect.
        ticket: Ticket,
        /// Whether the state was written successfully.
        done: bool,
    },
    /// The configured names of peers have been resolved. The lists replace all earlier addresses.
    Resolved {
        /// The addresses of the seeds.
        seeds: Vec<PeerAddr>,
        /// The addresses of the fixed neighbours. Ignored unless the topology is fixed.
        fixed: Vec<PeerAddr>,
    },
    /// A node that has no certificate yet has read rules from a seed.
    Seeded {
        /// The address of the seed.
        from: PeerAddr,
        /// The changes of the seed's ledger, and all of the seed's overrides.
        pulled: Pulled,
    },
    /// A provisional node has received its certificate, so orchestrators and peers now accept it.
    Certified,
    /// An operator takes this node out of service (`true`), or puts it back (`false`).
    Drain(bool),
    /// The number of requests served since the start, which the engine includes in its reports.
    Served(u64),
    /// An input that concerns cache purges.
    Purges(PurgeInput),
}

/// A message on the stream from the orchestrator.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    /// The stream is alive: a slow message is still arriving, or one that only concerns the driver.
    SignOfLife,
    /// The next changes of the ledger.
    Delta(Delta),
    /// A signed head that proves that the orchestrator is alive.
    Beacon(Beacon),
    /// A key rotation.
    Link(KeyLink),
    /// The outcomes of the overrides that were handed in.
    Settled(Vec<Settled>),
    /// The orchestrator requests this node's ledger, in order to recover rules that it lacks.
    LedgerRequest,
    /// An operator takes this node out of service (`true`), or puts it back (`false`).
    Drain(bool),
    /// The gRPC URLs of all orchestrators of the cluster. Sent when the list changes.
    Orchestrators(Vec<String>),
    /// Batches of purges, or a request for them.
    Purges(PurgeUpdate),
}

/// The contents of the response to a pull. Lists keep the order in which the peer sent them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pulled {
    /// Key rotations that may be needed to verify the other fields.
    pub links: Vec<KeyLink>,
    /// The changes of the ledger.
    pub delta: Option<Delta>,
    /// The peer's newest beacon.
    pub beacon: Option<Beacon>,
    /// The overrides that were requested by rule id.
    pub overrides: Vec<Override>,
    /// The rules that were requested with `PullWhat::Plain`. A 404 with a version becomes a
    /// `Retired` body.
    pub plain: Vec<(RuleId, Version, Body)>,
}

/// One override to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverrideWrite {
    /// The rule to write.
    pub id: RuleId,
    /// The new body of the rule.
    pub body: Body,
    /// The version that the request names, if any. It must be the current version or a higher one.
    pub version: Option<Version>,
    /// The precondition from `If-Match` or `If-None-Match`.
    pub expected: Expected,
    /// The prerequisites of the override. Other nodes must first have these rules in the versions
    /// that this node has after the write.
    pub requires: Vec<RuleId>,
}

/// A write's precondition on the version of the rule that is active at this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// There is no precondition.
    Anything,
    /// The rule must not exist, or must be retired.
    Absent,
    /// The rule must have this version. If a node is given, the version must be that node's
    /// override.
    Version(Version, Option<NodeId>),
}

/// The reason why a write at a node was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteRefused {
    /// The precondition is not met. Contains the rule's effective version, if it has one.
    Precondition(RuleId, Option<Version>),
    /// The requested version is below the current one.
    VersionTooLow(RuleId, Option<Version>),
    /// The requested version is too far above the current one.
    VersionTooHigh(RuleId, Option<Version>),
    /// There is no such rule to retire.
    NotFound(RuleId),
    /// This node holds no author certificate, and the fleet has an orchestrator.
    NotCertified,
    /// The node would hold too many overrides, or too many writes are queued.
    TooMany,
    /// The rules have more prerequisites than fit into their overrides.
    TooManyPrerequisites,
    /// This node would hold too many overlays.
    TooManyOverlays,
    /// The overrides could not be written to disk.
    NotStored,
}

/// The result of writing one override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The id of the rule.
    pub id: RuleId,
    /// The rule's version after the write.
    pub version: Version,
    /// Whether the rule already had this body, and so keeps its version.
    pub unchanged: bool,
}

/// An action that the engine asks its driver to carry out.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Open a stream to an orchestrator, replacing any stream that is open or being opened. Ends
    /// with `StreamClosed`.
    OpenStream {
        /// Identifies the stream in later inputs.
        ticket: Ticket,
        /// The URL of the orchestrator.
        orchestrator: Arc<str>,
        /// The first message to send.
        hello: Hello,
    },
    /// Close the stream. The driver need not answer with `StreamClosed`.
    CloseStream {
        /// The ticket of the `OpenStream` effect.
        ticket: Ticket,
    },
    /// Measure the connect time of each URL, without sending a request. Each measurement ends with
    /// `OrchestratorMeasured`.
    MeasureOrchestrators(Vec<Arc<str>>),
    /// Send a report to the orchestrator. A newer report supersedes any that is still unsent.
    SendReport(Report),
    /// Send overrides over the stream, for the orchestrator to adopt.
    AdoptionRequest(Vec<Override>),
    /// Send the whole ledger over the stream.
    SendLedger(Ledger),

    /// Send a digest to a peer. Ends with `DigestAnswered` or `DigestFailed`.
    SendDigest {
        /// The receiving peer.
        to: PeerAddr,
        /// The digest to send.
        digest: Digest,
    },
    /// Answer a `DigestReceived`.
    ReplyDigest {
        /// The ticket of the `DigestReceived` input.
        ticket: Ticket,
        /// The reply to send.
        reply: DigestReply,
    },
    /// Fetch rules from a peer. Ends with `PullAnswered` or `PullFailed`.
    Pull {
        /// Identifies the pull in the input that ends it.
        ticket: Ticket,
        /// The peer to ask.
        from: PeerAddr,
        /// The rules to request.
        what: PullWhat,
    },
    /// Fetch a peer's list of neighbours. Ends with `NeighboursAnswered` or `NeighboursFailed`.
    FetchNeighbours {
        /// The peer to ask.
        from: PeerAddr,
    },

    /// Make requests use the changed rule set. Ends with `Activated`.
    Activate {
        /// The rules whose effective version may have changed.
        changed: Changed,
    },
    /// Write `Engine::stored_state` to disk. Ends with `Stored` if there is a ticket.
    Store {
        /// Present if a write is waiting for the state to be durable.
        ticket: Option<Ticket>,
        /// New overrides to store along with the state. They take effect once they are durable.
        extra: Vec<Override>,
    },
    /// Answer a `WriteByHand` or a `SetOverlays`.
    AnswerWrite {
        /// The ticket of the input that is answered.
        ticket: Ticket,
        /// The resulting versions in the order of the writes, or the reason for the refusal.
        result: Result<Vec<Written>, WriteRefused>,
    },
    /// An effect that concerns cache purges.
    Purges(PurgeEffect),
    /// Publish an event to the log, the metrics and the event stream.
    Tell(Event),
}

/// The rules that have to be activated again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// Only these rules may have changed.
    Rules(Vec<RuleId>),
    /// Any rule may have changed.
    Everything,
}

/// The data that a pull requests from a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullWhat {
    /// The changes of the ledger since a position. `None` requests the whole ledger.
    Ledger(Option<Position>),
    /// The overrides of these rules.
    Overrides(Vec<RuleId>),
    /// Single rules from a *plain* peer, which implements only the minimal, unsigned protocol.
    Plain(Vec<RuleId>),
}

/// An event for the log, the metrics and the event stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A delta was applied to the ledger.
    Applied {
        /// The new position of the ledger.
        position: Position,
        /// How many rules changed.
        rules: usize,
        /// The path by which the delta arrived.
        path: tradewind_model::protocol::follow::Path,
        /// Whether the delta replaced the whole ledger.
        replaced: bool,
    },
    /// Received data has failed verification.
    Refused {
        /// A stable code, as in `Refusal::reason`.
        reason: &'static str,
        /// The peer that sent the data, if it came from a peer.
        from: Option<PeerAddr>,
    },
    /// An override took effect here.
    OverrideTaken(RuleId, Version, NodeId),
    /// An override was dropped, because the ledger now has the rule at that version or a higher
    /// one.
    OverrideVoid(RuleId, Version),
    /// The state of the stream changed.
    Feed(tradewind_model::protocol::follow::FeedState),
    /// A peer has become a neighbour.
    NeighbourUp(PeerAddr),
    /// A peer is no longer a neighbour.
    NeighbourDown(PeerAddr),
    /// A problem needs an operator, such as contradicting histories or a corrupt ledger.
    Alarm(String),
    /// The node has begun to trust a cluster key.
    Trusted(tradewind_model::ledger::key::PublicKey, tradewind_model::ledger::trust::TrustSource),
}
