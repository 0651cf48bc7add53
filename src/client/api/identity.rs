//! Client of IdentityService.

use tradewind_proto::v1 as proto;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;

use super::{OrchestratorClient, all_pages};
use crate::failure::CommandFailure;

pub type TokenRequest = proto::CreateTokenRequest;

pub type TokenRow = proto::IssuedToken;
pub type Revoked = proto::RevokeResponse;

impl OrchestratorClient {
    /// Creates a token. Returns the token and its expiry in milliseconds since 1970.
    pub async fn create_token(
        &self,
        request: TokenRequest,
    ) -> Result<(String, u64), CommandFailure> {
        let mut client = IdentityServiceClient::new(self.channel());
        let answer = client.create_token(self.request(request));
        let answer = self.ask("failed to create the token", answer).await?;
        Ok((answer.token, answer.expires_ms))
    }

    /// The tokens that have not expired.
    pub async fn tokens(&self) -> Result<Vec<TokenRow>, CommandFailure> {
        all_pages(async |page_token| {
            let mut client = IdentityServiceClient::new(self.channel());
            let page = client.list_tokens(self.request(proto::ListTokensRequest { page_token }));
            let page = self.ask("failed to list tokens", page).await?;
            Ok((page.tokens, page.next_page_token))
        })
        .await
    }

    /// Lists the cluster keys, and the holders of credentials that previous keys have certified.
    pub async fn list_keys(&self) -> Result<proto::ListKeysResponse, CommandFailure> {
        let mut client = IdentityServiceClient::new(self.channel());
        let answer = client.list_keys(self.request(proto::ListKeysRequest {}));
        self.ask("failed to list cluster keys", answer).await
    }

    /// Invalidates the credentials that previous cluster keys have certified. Returns the number of
    /// newly retired keys.
    pub async fn retire_keys(&self) -> Result<u32, CommandFailure> {
        let mut client = IdentityServiceClient::new(self.channel());
        let done = client.retire_keys(self.request(proto::RetireKeysRequest {}));
        Ok(self.ask("failed to retire the previous cluster keys", done).await?.retired)
    }

    /// Revokes all credentials that have been issued to `name` so far.
    pub async fn revoke(&self, name: &str, drain: bool) -> Result<Revoked, CommandFailure> {
        let request = proto::RevokeRequest { name: name.to_owned(), drain };
        // Lift the size limit, because the response lists every token that the holder has made.
        let mut client =
            IdentityServiceClient::new(self.channel()).max_decoding_message_size(usize::MAX);
        let done = client.revoke(self.request(request));
        self.ask(&format!("failed to revoke {name}"), done).await
    }
}
