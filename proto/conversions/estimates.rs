//! The estimates that a hot restart passes on.

use tradewind_model::reports::estimates::{
    Estimates, LocalityEstimates, LocalitySample, RuleEstimates, ServiceTimes, TargetEstimates,
    TrafficEstimates,
};

use crate::codecs::{AsIs, OrDefault, SkipInvalid};
use crate::error::WireError;
use crate::{fields, message, v1 as proto};

fields! {
    f32 as f32:
        |it| *it,
        |wire, name| if wire.is_finite() { Ok(*wire) } else { Err(WireError::Invalid(name)) };
}

message!(Estimates { time: time_ms, targets = SkipInvalid, rules = SkipInvalid });
message!(TargetEstimates {
    identity = AsIs,
    round_trip_ms,
    mean_ms,
    slowness,
    slowness_variance,
    samples,
    was_unhealthy,
});
message!(RuleEstimates { rule, own = OrDefault, of_group });
message!(TrafficEstimates {
    heads = OrDefault,
    responses = OrDefault,
    request_interval_ms,
    localities,
});
message!(ServiceTimes { times_ms, counts, mean_ms, variance });
message!(LocalityEstimates {
    set,
    region,
    is_own_zone,
    round_trip_ms,
    samples,
    backoff_ms,
    early_shots,
});
message!(LocalitySample { service_ms, others, member });
