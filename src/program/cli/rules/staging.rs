//! The flags for staged rollouts, such as `--rollout`, `--stages` and `--now`.

use clap::Args;
use tradewind_client::api::Staging;
use tradewind_client::failure::CommandFailure;
use tradewind_model::rule::rollout::Stage;
use tradewind_rules::documents::rollout_proto::read_unclear;
use tradewind_rules::syntax::quantity::parse_duration;

/// For `apply`.
#[derive(Debug, Args)]
pub(crate) struct StagingArguments {
    /// Apply new versions in stages, and roll back if the error rate or latency increases
    #[arg(long)]
    rollout: bool,
    /// The rollout stages. Each stage is node (a single node), a percentage such as 10%, a region
    /// name, or regions (one region after another) [default: node,10%,regions]
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',', requires = "rollout")]
    stages: Vec<String>,
    /// End a low-traffic stage after this time, once it has enough requests to evaluate [default: 1m]
    #[arg(long, value_name = "TIME", requires = "rollout")]
    stage_time: Option<String>,
    /// What to do if a stage has too few requests to evaluate: wait, or continue=30m or
    /// revert=30m to act that long after the stage began [default: wait]
    #[arg(long, value_name = "ACTION", requires = "rollout")]
    if_unclear: Option<String>,
    /// Apply new versions to all nodes immediately, even if the orchestrator's --rollout covers
    /// these rules
    #[arg(long, conflicts_with = "rollout")]
    now: bool,
}

impl StagingArguments {
    /// Validates the flags and returns the rollout settings. Returns `None` with `--now`.
    pub(super) fn staging(&self) -> Result<Option<Staging>, CommandFailure> {
        if let Some(wrong) = self.stages.iter().find(|text| Stage::parse(text).is_none()) {
            let cause = format!("invalid stage {wrong:?} in --stages");
            let next = "use node, a percentage such as 10%, a region name, or regions";
            return Err(CommandFailure::usage(cause).next(next));
        }

        let stage_time = self.stage_time.clone().unwrap_or_default();
        if !stage_time.is_empty() && parse_duration(&stage_time).is_err() {
            return Err(CommandFailure::usage("--stage-time must be a duration such as 1m"));
        }

        let unclear = self.if_unclear.clone().unwrap_or_default();
        if !unclear.is_empty() && read_unclear(&unclear).is_none() {
            let cause = format!("invalid value {unclear:?} for --if-unclear");
            return Err(CommandFailure::usage(cause).next("use wait, continue=30m or revert=30m"));
        }

        let by_prefix = !self.rollout;
        let stages = self.stages.clone();
        Ok((!self.now).then_some(Staging { by_prefix, stages, stage_time, unclear }))
    }
}
