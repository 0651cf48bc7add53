//! Client of ProblemService.

use std::time::Duration;

use tradewind_control::messages::fleet::document::problems::{ProblemEntry, Silence};
use tradewind_model::moment::millis;
use tradewind_proto::convert::Field;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::problem_service_client::ProblemServiceClient;

use super::OrchestratorClient;
use super::fleet::malformed;
use crate::failure::CommandFailure;

impl OrchestratorClient {
    fn problems(&self) -> ProblemServiceClient<tonic::transport::Channel> {
        ProblemServiceClient::new(self.channel()).max_decoding_message_size(64 << 20)
    }

    /// The problems that are open, or have ended within this period.
    pub async fn journal(&self, period: Duration) -> Result<Vec<ProblemEntry>, CommandFailure> {
        let request = self.request(proto::ListProblemsRequest { period_ms: millis(period) });
        let answer = self
            .ask("failed to read the problem history", self.problems().list_problems(request))
            .await?;
        Vec::from_wire(&answer.problems, "problems").map_err(malformed)
    }

    /// Starts a silence now, or ends it if `lasts` is zero.
    pub async fn set_silence(
        &self,
        silence: Silence,
        lasts: Duration,
    ) -> Result<Silence, CommandFailure> {
        let Silence { scope, name, reason, author, .. } = silence;
        let what = format!("failed to update the silence for {scope} {name}");
        let duration_ms = millis(lasts);
        let request =
            self.request(proto::SetSilenceRequest { scope, name, duration_ms, reason, author });

        let answer = self.ask(&what, self.problems().set_silence(request)).await?;
        Silence::from_wire(&answer.silence.unwrap_or_default(), "silence").map_err(malformed)
    }

    /// The silences that apply now.
    pub async fn silences(&self) -> Result<Vec<Silence>, CommandFailure> {
        let request = self.request(proto::ListSilencesRequest {});
        let answer =
            self.ask("failed to list silences", self.problems().list_silences(request)).await?;
        Vec::from_wire(&answer.silences, "silences").map_err(malformed)
    }

    pub async fn test_notification(&self) -> Result<(), CommandFailure> {
        let request = self.request(proto::TestNotificationRequest {});
        self.ask(
            "failed to deliver the test notification",
            self.problems().test_notification(request),
        )
        .await
        .map(drop)
    }
}
