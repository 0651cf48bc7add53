//! Replaces the key of an ACME account at the CA (RFC 8555, section 7.3.5).
//!
//! The ACME library's own key change is not used, because it generates the new key internally. A
//! crash or a lost response would lose that key, and with it the account. Here the new key is
//! already in the ledger, so any orchestrator can repeat the change.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, Response};
use instant_acme::{Account, Error, Key, Problem};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};

use super::authority_client::AuthorityClient;
use super::credentials::{AccountKey, AcmeCredentials};
use super::failed::is_refusal;
use super::nonce::with_fresh_nonce;

/// The length of one coordinate of a point on P-256.
const COORDINATE_BYTES: usize = 32;

/// Which key the CA has after an attempt to change it.
pub(super) enum KeyChange {
    /// The CA has accepted a new key. These updated credentials have it as their current key.
    Changed(AcmeCredentials),
    /// The CA still has the old key, because of this error.
    Unchanged(Error),
}

/// Changes the account's key to the newest of `credentials.next_keys`. After an error it is unknown
/// which key the CA has.
pub(super) async fn change_key(
    client: &AuthorityClient,
    credentials: &AcmeCredentials,
) -> Result<KeyChange, Error> {
    let next_keys = &credentials.next_keys;
    let newest = next_keys.last().ok_or(Error::Str("the next account key"))?;
    let Err(error) = with_fresh_nonce!(request_change(client, credentials, newest).await) else {
        return Ok(KeyChange::Changed(credentials.with_next_key(next_keys.len() - 1)));
    };

    // Ask the CA whether it has one of the new keys despite the error. This request, an earlier one
    // or another orchestrator may have changed the key.
    for (index, key) in next_keys.iter().enumerate().rev() {
        match with_fresh_nonce!(find_account(client, &credentials.directory, key).await) {
            Ok(url) if url == credentials.id => {
                return Ok(KeyChange::Changed(credentials.with_next_key(index)));
            }
            Err(unknown) if !is_refusal(&unknown) => return Err(unknown),
            _ => {}
        }
    }

    Ok(KeyChange::Unchanged(error))
}

/// The URL of the account that has this key (RFC 8555, section 7.3.1).
async fn find_account(
    client: &AuthorityClient,
    directory: &str,
    key: &AccountKey,
) -> Result<String, Error> {
    let der = PrivatePkcs8KeyDer::from(key.pkcs8()?);
    let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
    let builder = Account::builder_with_http(Box::new(client.clone()));
    let (account, _) = builder.from_key(key, directory.to_owned()).await?;
    Ok(account.id().to_owned())
}

async fn request_change(
    client: &AuthorityClient,
    credentials: &AcmeCredentials,
    new: &AccountKey,
) -> Result<(), Error> {
    let directory = send(client, Method::GET, &credentials.directory, Bytes::new()).await?;
    let directory: Value = serde_json::from_slice(directory.body())?;
    let nonce_url = directory["newNonce"].as_str().ok_or(Error::Str("the newNonce URL"))?;
    let url = directory["keyChange"].as_str().ok_or(Error::Unsupported("key changes"))?;

    let response = send(client, Method::HEAD, nonce_url, Bytes::new()).await?;
    let nonce = response.headers().get("replay-nonce").and_then(|nonce| nonce.to_str().ok());
    let nonce = nonce.ok_or(Error::Str("a nonce"))?;

    let old = key_pair(&credentials.key)?;
    let new = key_pair(new)?;
    let change = json!({ "account": credentials.id, "oldKey": jwk(&old) });
    let inner = sign(&new, &json!({ "alg": "ES256", "jwk": jwk(&new), "url": url }), &change)?;
    let header = json!({ "alg": "ES256", "kid": credentials.id, "nonce": nonce, "url": url });
    let outer = sign(&old, &header, &inner)?;
    send(client, Method::POST, url, outer.to_string().into()).await.map(drop)
}

/// Sends a request; every status but 2xx is an error.
async fn send(
    client: &AuthorityClient,
    method: Method,
    url: &str,
    body: Bytes,
) -> Result<Response<Bytes>, Error> {
    let mut request = Request::builder().method(method).uri(url).header(USER_AGENT, "tradewind");
    if !body.is_empty() {
        request = request.header(CONTENT_TYPE, "application/jose+json");
    }

    let response = client.fetch(request.body(body)?).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }

    let problem: Problem = serde_json::from_slice(response.body())
        .or_else(|_| serde_json::from_value(json!({ "detail": status.to_string() })))?;
    Err(Error::Api(Problem { status: Some(status.as_u16()), ..problem }))
}

fn key_pair(key: &AccountKey) -> Result<EcdsaKeyPair, Error> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.pkcs8()?)
        .map_err(|_| Error::KeyRejected)
}

/// The public key as a JSON Web Key (RFC 7518, section 6.2.1).
fn jwk(key: &EcdsaKeyPair) -> Value {
    // Skip the first byte, which only says that the point is uncompressed.
    let (x, y) = key.public_key().as_ref()[1..].split_at(COORDINATE_BYTES);
    json!({ "crv": "P-256", "kty": "EC", "x": BASE64.encode(x), "y": BASE64.encode(y) })
}

/// A JSON Web Signature in its flattened form (RFC 7515, section 7.2.2).
fn sign(key: &EcdsaKeyPair, header: &Value, payload: &Value) -> Result<Value, Error> {
    let protected = BASE64.encode(header.to_string());
    let payload = BASE64.encode(payload.to_string());
    let signature = key.sign(&SystemRandom::new(), format!("{protected}.{payload}").as_bytes());
    let signature = BASE64.encode(signature.map_err(|_| Error::Crypto)?);
    Ok(json!({ "protected": protected, "payload": payload, "signature": signature }))
}
