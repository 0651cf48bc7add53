//! The flags that say how new versions take over: `--rollout`, `--stages` and others, `--now`.

use clap::Args;

use crate::console::client::Staging;
use crate::console::failure::Failure;
use crate::model::rollout::Stage;
use crate::schema::quantity::parse_duration;
use crate::wire::rules::rollout_proto::read_unclear;

/// For `apply`.
#[derive(Debug, Args)]
pub(crate) struct StagingArguments {
    /// Let new versions take over in stages, and take them back if they fail more or are slower
    #[arg(long)]
    rollout: bool,
    /// The stages: node, a share such as 10%, the name of a region, or regions for one after another
    /// [default: node,10%,regions]
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',', requires = "rollout")]
    stages: Vec<String>,
    /// After this time a stage ends with few requests, too, if these are enough to tell [default: 1m]
    #[arg(long, value_name = "TIME", requires = "rollout")]
    stage_time: Option<String>,
    /// What becomes of a stage with too few requests to tell: wait, continue=30m or revert=30m, so
    /// long after it began [default: wait]
    #[arg(long, value_name = "ACTION", requires = "rollout")]
    if_unclear: Option<String>,
    /// Put new versions in force everywhere at once, whatever the orchestrator is set to
    #[arg(long, conflicts_with = "rollout")]
    now: bool,
}

impl StagingArguments {
    /// None for everywhere at once.
    pub(super) fn staging(&self) -> Result<Option<Staging>, Failure> {
        if let Some(wrong) = self.stages.iter().find(|text| Stage::parse(text).is_none()) {
            let cause = format!("{wrong:?} in --stages is not a stage");
            let next = "write node, a share such as 10%, the name of a region, or regions";
            return Err(Failure::usage(cause).next(next));
        }
        let stage_time = self.stage_time.clone().unwrap_or_default();
        if !stage_time.is_empty() && parse_duration(&stage_time).is_err() {
            return Err(Failure::usage("--stage-time is not a duration such as 1m"));
        }
        let unclear = self.if_unclear.clone().unwrap_or_default();
        if !unclear.is_empty() && read_unclear(&unclear).is_none() {
            let cause = format!("{unclear:?} is not what --if-unclear can be");
            return Err(Failure::usage(cause).next("write wait, continue=30m or revert=30m"));
        }
        let (by_prefix, stages) = (!self.rollout, self.stages.clone());
        Ok((!self.now).then_some(Staging { by_prefix, stages, stage_time, unclear }))
    }
}
