//! Fetches rules without the generated client, which drops the fields of later releases unnoticed.

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::Status;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;
use tradewind_rules::documents::unknown_fields::contains_later_rule;

use super::OrchestratorClient;
use super::rules::MESSAGE_BYTES;
use crate::failure::CommandFailure;

/// The layout that the responses of `GetRule`, `ListRules`, `GetRuleHistory` and
/// `ListRulesChangedSince` have in common.
#[derive(Message)]
struct EncodedPage {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    entries: Vec<Bytes>,
    #[prost(string, tag = "2")]
    next_page_token: String,
}

/// A decoded entry of a response.
pub(super) struct PageEntry<T> {
    pub(super) message: T,
    /// Whether decoding has dropped fields of the entry's rule.
    pub(super) has_later_fields: bool,
}

/// A method of the rule service, and the name of the message type that its response lists.
pub(super) struct RuleQuery {
    pub(super) path: &'static str,
    pub(super) entry: &'static str,
}

impl OrchestratorClient {
    /// Returns the entries of a response and the token of the next page. The message of a failure
    /// begins with `what`.
    pub(super) async fn rule_entries<T: Message + Default>(
        &self,
        what: &str,
        query: &RuleQuery,
        request: impl Message + 'static,
    ) -> Result<(Vec<PageEntry<T>>, String), CommandFailure> {
        let mut client = Grpc::new(self.channel()).max_decoding_message_size(MESSAGE_BYTES);
        let response = async {
            client.ready().await.map_err(|error| Status::from_error(error.into()))?;
            let path = PathAndQuery::from_static(query.path);
            client.unary(self.request(request), path, ProstCodec::default()).await
        };
        let page: EncodedPage = self.ask(what, response).await?;

        let mut entries = Vec::new();
        for bytes in page.entries {
            let has_later_fields = contains_later_rule(query.entry, &bytes);
            let message = T::decode(bytes)
                .map_err(|error| CommandFailure::failed(format!("{what}: {error}")))?;
            entries.push(PageEntry { message, has_later_fields });
        }
        Ok((entries, page.next_page_token))
    }
}
