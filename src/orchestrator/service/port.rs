//! The gRPC port: all services, with reflection and health. All but health require the token.
//!
//! This module sets the limits on calls, and `grpc_connection` sets the limits on connections.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_health::server::HealthReporter;
use tradewind_control::messages::purges::request::MAX_REQUEST_BYTES;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::stream::ControlPortTls;
use tradewind_model::limits;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::certificate_service_server::CertificateServiceServer;
use tradewind_proto::v1::control_service_server::ControlServiceServer;
use tradewind_proto::v1::fleet_service_server::FleetServiceServer;
use tradewind_proto::v1::identity_service_server::IdentityServiceServer;
use tradewind_proto::v1::problem_service_server::ProblemServiceServer;
use tradewind_proto::v1::purge_service_server::PurgeServiceServer;
use tradewind_proto::v1::relay_service_server::RelayServiceServer;
use tradewind_proto::v1::rollout_service_server::RolloutServiceServer;
use tradewind_proto::v1::rule_service_server::RuleServiceServer;
use tradewind_proto::v1::sync_service_server::SyncServiceServer;

use super::authorize::Authorized;
use super::certificates::CertificateCalls;
use super::identity::Identities;
use super::problems::ProblemCalls;
use super::purges::PurgeCalls;
use super::strict::Strict;
use super::sync::SyncHeartbeats;
use super::{control, fleet, follow, grpc_connection, node_reports, rollouts, rules};
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// Serves until the orchestrator shuts down.
pub(crate) async fn serve_grpc(
    shared: ErasedArc<OrchestratorContext>,
    token: Option<String>,
    tls: ControlPortTls,
    listener: TcpListener,
) {
    let stopping = shared.stopping.clone();
    let guard = shared.cluster.token.clone();
    let routes = own_services(&shared, token);

    // Set up the health service, and keep its status up to date.
    let (health, health_service) = tonic_health::server::health_reporter();
    report_services(&health).await;
    let mut changed = shared.records.published.subscribe();
    report_writes(&shared.records, &health).await;
    let reporting = async move {
        while changed.changed().await.is_ok() {
            report_writes(&shared.records, &health).await;
        }
    };

    let (Ok(reflection), Ok(reflection_alpha)) =
        (reflection_builder().build_v1(), reflection_builder().build_v1alpha())
    else {
        tracing::error!(
            "failed to start the gRPC server: the built-in protobuf descriptors are malformed"
        );
        return;
    };

    // The health service requires no token, so its requests have to be cheap.
    let health_service = health_service.max_decoding_message_size(MAX_HEALTH_REQUEST_BYTES);

    // Serve all services.
    let serving = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .add_routes(routes)
        .add_service(health_service)
        .add_service(Authorized::new(reflection, guard.clone()))
        .add_service(Authorized::new(reflection_alpha, guard))
        .serve_with_incoming_shutdown(
            grpc_connection::incoming(listener, grpc_connection::BOUNDS, tls),
            stopping.cancelled_owned(),
        );

    let served = tokio::select! {
        served = serving => served,
        // Health reporting ends only after the orchestrator's state has been dropped.
        () = reporting => return,
    };
    if let Err(error) = served {
        tracing::error!(%error, "the gRPC server failed; gRPC is no longer served");
    }
}

/// The services of Tradewind itself, each behind the check of credentials.
fn own_services(shared: &ErasedArc<OrchestratorContext>, token: Option<String>) -> Routes {
    let guard = shared.cluster.token.clone();

    // Build each service, with its limits on the size of messages.
    let rules = rules::RuleCalls {
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
        tracer: shared.tracer.clone(),
        watchers: Arc::new(Semaphore::new(MAX_WATCHERS)),
        stopping: shared.stopping.clone(),
    };
    let rollouts = rollouts::RolloutCalls {
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
        rules: rules.clone(),
    };

    let rules = RuleServiceServer::new(rules)
        .max_decoding_message_size(limits::RULE_TEXT_BYTES)
        .max_encoding_message_size(limits::RULE_TEXT_BYTES);
    let fleet = FleetServiceServer::new(fleet::FleetCalls { shared: shared.clone() })
        .max_decoding_message_size(MAX_FLEET_REQUEST_BYTES)
        .max_encoding_message_size(limits::RULE_TEXT_BYTES);
    let rollouts = RolloutServiceServer::new(rollouts)
        .max_decoding_message_size(limits::RULE_TEXT_BYTES)
        .max_encoding_message_size(limits::RULE_TEXT_BYTES);

    let control = control::ControlCalls { shared: shared.clone(), token: token.map(Arc::from) };
    let control = ControlServiceServer::new(control);
    let follow = follow::FollowServer { shared: shared.clone() };

    let identities = Identities {
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
        cluster: shared.cluster.clone(),
        members: shared.others.members.subscribe(),
        logged: Mutex::default(),
    };
    // Nodes join without credentials, so these messages have to be small.
    let identities = IdentityServiceServer::new(identities)
        .max_decoding_message_size(MAX_IDENTITY_REQUEST_BYTES);

    let certificates = CertificateServiceServer::new(CertificateCalls {
        records: shared.records.clone(),
        cluster: shared.cluster.clone(),
        acme: shared.acme.clone(),
        status: shared.acme_status.clone(),
    });

    let reports =
        RelayServiceServer::new(node_reports::NodeReportService { shared: shared.clone() });
    let sync = SyncHeartbeats { records: shared.records.clone(), fleet: shared.fleet.clone() };

    let purges = PurgeCalls {
        purges: shared.purges.clone(),
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
    };
    // Allow more than an HTTP purge request may have. When a node forwards one, each purge in it
    // repeats the hosts and limits.
    let purges = PurgeServiceServer::new(purges).max_decoding_message_size(8 * MAX_REQUEST_BYTES);
    let problems = ProblemServiceServer::new(ProblemCalls { shared: shared.clone() });

    // Put each service behind the check of credentials.
    Routes::default()
        .add_service(Authorized::new(Strict::new(rules), guard.clone()))
        .add_service(Authorized::new(Strict::new(rollouts), guard.clone()))
        .add_service(Authorized::new(fleet, guard.clone()))
        .add_service(Authorized::new(control, guard.clone()))
        .add_service(Authorized::new(follow, guard.clone()))
        .add_service(Authorized::new(identities, guard.clone()))
        .add_service(Authorized::new(certificates, guard.clone()))
        .add_service(Authorized::new(SyncServiceServer::new(sync), guard.clone()))
        .add_service(Authorized::new(purges, guard.clone()))
        .add_service(Authorized::new(problems, guard.clone()))
        .add_service(Authorized::new(reports, guard))
}

/// Returns a builder for the reflection service, with all descriptors registered.
fn reflection_builder() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // Clients such as grpcurl look up the types of error details, too.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
}

/// Reports the services that are always available as healthy.
async fn report_services(health: &HealthReporter) {
    health.set_serving::<FleetServiceServer<fleet::FleetCalls>>().await;
    health.set_serving::<ControlServiceServer<control::ControlCalls>>().await;
    health.set_serving::<follow::FollowServer>().await;
}

/// Reports the rule service as healthy only while no fence blocks writes. The server as a whole
/// stays healthy, because `recover` and the nodes need the other services even then.
async fn report_writes(records: &LedgerRecords, health: &HealthReporter) {
    if records.view().fence.is_none() {
        health.set_serving::<RuleServiceServer<rules::RuleCalls>>().await;
    } else {
        health.set_not_serving::<RuleServiceServer<rules::RuleCalls>>().await;
    }
}

/// The maximum number of concurrent `WatchRules` calls.
const MAX_WATCHERS: usize = 1_024;
/// The maximum number of concurrent calls on one connection.
const MAX_CONCURRENT_STREAMS: u32 = 256;
/// The size limit of a health request, which contains only the name of a service.
const MAX_HEALTH_REQUEST_BYTES: usize = 1 << 10;
/// The initial flow-control window of a stream: one frame and some room.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The size limit of a request to the identity service, which has to fit a token and a key.
const MAX_IDENTITY_REQUEST_BYTES: usize = 16 << 10;
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// The interval of HTTP/2 pings. A shorter one closes healthy streams when one machine holds
/// thousands of them.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(40);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The size limit of a request to the fleet service. It fits `WaitForRules` with the ids of 100,000
/// rules.
const MAX_FLEET_REQUEST_BYTES: usize = 16 << 20;
