//! The records about certificates.

use tradewind_model::ledger::certificate::{
    AcmeAccount, Challenge, FleetCertificate, ManagedName, NameOrigin, OrderUnderWay, Sealed,
    SealingKeyId, Upload,
};
use tradewind_model::limits;

use super::values::byte_arrays;
use crate::codecs::{AsIs, AtMost, Reason, Required};
use crate::{field, fields, message, v1 as proto};

/// CAs may have long URLs.
const URL_BYTES: usize = limits::REASON_BYTES;

message!(AcmeAccount {
    thumbprint,
    directory = AtMost(URL_BYTES),
    generation = AsIs,
    next_key,
    on_demand,
    credentials = Required,
});
message!(ManagedName {
    name,
    origin,
    challenge,
    order,
    failures,
    failure = Reason,
    retry: retry_ms,
    renew: renew_ms,
    revoke,
    issued_by = AtMost(URL_BYTES),
    to_revoke = AsIs,
}, read = |name, message| {
    // The default depends on the name.
    name.challenge = Challenge::parse_or_default(&message.challenge, &message.name);
    Ok(())
});
message!(OrderUnderWay { by, until: until_ms, url = AtMost(URL_BYTES) });
message!(
    FleetCertificate { name, chain = AsIs, key = Required, begins: begins_ms, ends: ends_ms },
    read = |certificate, _| field::required(certificate.chain.first(), "chain").map(drop)
);
message!(Upload as proto::UploadedCertificate {
    certificate = Required,
    source = AtMost(limits::UPLOAD_SOURCE_BYTES),
    generation = AsIs,
    is_self_signed: self_signed,
});
message!(Sealed { key, content = AsIs });

byte_arrays!(SealingKeyId);

// Keep the certificate even if it has an unknown value from a later release.
fields! {
    NameOrigin as String:
        |it| it.as_str().to_owned(),
        |wire, _| Ok(NameOrigin::parse(wire).unwrap_or(NameOrigin::Operator));
    Challenge as String:
        |it| it.as_str().to_owned(),
        |wire, _| Ok(Challenge::parse(wire).unwrap_or(Challenge::Http));
}
