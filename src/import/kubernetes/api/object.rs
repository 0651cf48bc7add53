//! The fields that all Kubernetes objects share, and the type of the `spec` of each kind.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::checked::Checked;
use super::status::Status;
use super::{gateway, ingress, policy, route, service, traefik};
use crate::passthrough::TlsHostClaim;
use crate::syntax::fields::text_of;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Kind, namespace and name of an object.
pub type Key = (String, String, String);

/// An object without its `spec`.
#[derive(Clone, Debug)]
pub struct Object {
    pub key: Key,
    pub metadata: ObjectMeta,
    pub status: Status,
    /// The API group; empty for the core group.
    pub(crate) group: String,
    /// `apiVersion`, which the items of some lists lack.
    pub api_version: String,
    /// The manifest file that contains the object. Empty for an object from an API server.
    file: String,
    /// A hash of all fields that a translation may read.
    input_hash: u64,
}

/// An object of a known kind.
#[derive(Debug)]
pub struct KubernetesResource<S> {
    object: Object,
    pub spec: Checked<S>,
}

/// An object of any kind.
#[derive(Clone, Debug)]
pub struct AnyObject(Arc<dyn AnyResource>);

trait AnyResource: Any + Debug + Send + Sync + Deref<Target = Object> {}

/// Associates a Rust type with the name of a Kubernetes kind.
pub trait Kind: Any {
    const NAME: &str;
}

/// Defines a type alias for each kind, and a function that decodes objects by their kind.
macro_rules! kinds {
    ($($kind:ident: $spec:ty,)*) => {
        $(pub type $kind = KubernetesResource<$spec>;
        impl Kind for $kind {
            const NAME: &str = stringify!($kind);
        })*

        fn decode(object: Object, spec: Value) -> AnyObject {
            match object.key.0.as_str() {
                $(stringify!($kind) => AnyObject::new::<$spec>(object, spec),)*
                "HTTPRoute" | "GRPCRoute" | "TLSRoute" | "TCPRoute" => AnyObject::new::<route::RouteSpec>(object, spec),
                "IngressRouteTCP" => AnyObject::new::<traefik::IngressRouteSpec>(object, spec),
                "MiddlewareTCP" => AnyObject::new::<traefik::MiddlewareSpec>(object, spec),
                _ => AnyObject::new::<policy::PolicySpec>(object, spec),
            }
        }
    };
}

kinds! {
    ConfigMap: ConfigMapData,
    EndpointSlice: service::Endpoints,
    Gateway: gateway::GatewaySpec,
    GatewayClass: gateway::GatewayClassSpec,
    Ingress: ingress::IngressSpec,
    IngressClass: ingress::IngressClassSpec,
    IngressRoute: traefik::IngressRouteSpec,
    ListenerSet: gateway::ListenerSetSpec,
    Middleware: traefik::MiddlewareSpec,
    ReferenceGrant: gateway::GrantSpec,
    Secret: SecretData,
    ServersTransport: traefik::TransportSpec,
    Service: service::ServiceSpec,
    TLSOption: traefik::TlsOptionSpec,
    TraefikService: traefik::TraefikServiceSpec,
}

/// An HTTPRoute, a GRPCRoute, a TLSRoute or a TCPRoute.
pub type Route = KubernetesResource<route::RouteSpec>;
/// An object of any kind that has no Rust type of its own. It is treated as a policy if it targets
/// other objects, for example with `targetRef`.
pub type Policy = KubernetesResource<policy::PolicySpec>;

lenient! {
    /// An object before its kind is known.
    pub struct RawObject {
        api_version: String,
        kind: String,
        pub metadata: ObjectMeta,
        spec: Value,
        status: Checked<Status>,
        /// The remaining top-level fields, which some kinds have in place of a `spec`.
        #[serde(flatten)]
        rest: Map<String, Value>,
    }

    /// A list of objects, or a part of one.
    pub struct ObjectList {
        pub kind: String,
        pub metadata: PageMetadata,
        pub items: Option<Vec<Value>>,
    }

    pub struct PageMetadata {
        pub resource_version: String,
        pub r#continue: String,
    }

    /// The `metadata` of an object. Some fields are untyped, because manifests may have numbers and
    /// booleans where the API has strings.
    pub struct ObjectMeta {
        name: Value,
        namespace: String,
        pub labels: Map<String, Value>,
        pub annotations: Checked<Map<String, Value>>,
        /// The creation time in UTC, so that the strings sort chronologically.
        pub creation_timestamp: Option<String>,
        pub deletion_timestamp: Option<String>,
        pub uid: Option<String>,
        pub resource_version: Option<String>,
        pub generation: Option<u64>,
        pub managed_fields: Vec<ManagedFields>,
        /// The owner references are untyped, so that they can be written back with all their
        /// fields.
        pub owner_references: Vec<Value>,
    }

    pub struct ManagedFields {
        pub manager: String,
        /// The paths of the fields that this manager has written, as a tree.
        pub fields_v1: Value,
    }

    pub struct ConfigMapData {
        pub data: Map<String, Value>,
    }

    pub struct SecretData {
        /// The values are encoded in base64.
        pub data: BTreeMap<String, String>,
        pub string_data: BTreeMap<String, String>,
    }
}

impl AnyObject {
    /// Decodes an object. Returns `None` if it has no kind or name. `kind` is given for the items
    /// of a list, which names their kind only once.
    pub fn read(kind: Option<&str>, body: Value, file: &str) -> Option<AnyObject> {
        let document = Checked::<RawObject>::read(body).into_inner();
        let RawObject { api_version, metadata, spec, status, rest, .. } = document;
        let kind = kind.map_or(document.kind, str::to_owned);
        let namespace = if metadata.namespace.is_empty() { "default" } else { &metadata.namespace };
        let key = (kind, namespace.to_owned(), text_of(&metadata.name)?);
        let group = api_version.split_once('/').map_or("", |(group, _)| group).to_owned();

        // Use the top-level fields for the kinds that have no `spec`.
        let has_spec = !matches!(&*key.0, "ConfigMap" | "Secret" | "EndpointSlice");
        let spec = if has_spec { spec } else { rest.into() };

        let object = Object {
            input_hash: input_hash(&spec, &metadata),
            key,
            metadata,
            status: status.into_inner(),
            group,
            api_version,
            file: file.into(),
        };
        (!object.key.0.is_empty()).then(|| decode(object, spec))
    }

    /// Returns a copy of the object without its contents. The annotations are dropped too, because
    /// kubectl copies the contents into an annotation.
    pub fn outline(&self) -> AnyObject {
        let mut object = Object::clone(self);
        (object.metadata.annotations, object.metadata.managed_fields) = Default::default();
        decode(object, Value::Null)
    }

    /// Decodes an object that was received from an API server.
    pub fn of_kind(kind: &str, body: Value) -> Option<AnyObject> {
        AnyObject::read(Some(kind), body, "")
    }

    fn new<S>(object: Object, spec: Value) -> AnyObject
    where
        S: Any + Debug + Default + DeserializeOwned + Send + Sync,
    {
        AnyObject(Arc::new(KubernetesResource::<S> { object, spec: Checked::read(spec) }))
    }

    /// Downcasts to the typed object with its `spec`. Returns `None` if the object is not a `T`.
    pub fn typed<T: Any>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }
}

impl ObjectList {
    pub fn objects(&self, kind: &str) -> Vec<AnyObject> {
        self.items.iter().flatten().filter_map(|it| AnyObject::of_kind(kind, it.clone())).collect()
    }
}

impl Object {
    pub fn namespace(&self) -> &str {
        &self.key.1
    }

    pub fn name(&self) -> &str {
        &self.key.2
    }

    /// The UID, which distinguishes the object from an earlier object of the same name. It is empty
    /// in manifests.
    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Whether the object is deleted, and only waits for its finalizers.
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether another version of this object differs at most in its status.
    pub fn has_same_input(&self, other: &Object) -> bool {
        self.input_hash == other.input_hash
    }

    /// Returns `NAMESPACE/NAME`.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }

    /// Whether the object states its namespace. If not, it is kept under `default`.
    pub(crate) fn has_namespace(&self) -> bool {
        !self.metadata.namespace.is_empty()
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.get(key)?.as_str()
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key)?.as_str()
    }

    pub(crate) fn annotations(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.metadata.annotations.iter()
    }

    /// The namespace and name of the Service, if this is an EndpointSlice.
    pub fn service_of_slice(&self) -> Option<(String, String)> {
        let name = self.label("kubernetes.io/service-name")?;
        (self.key.0 == "EndpointSlice").then(|| (self.namespace().to_owned(), name.to_owned()))
    }

    /// Describes the object in messages, such as `HTTPRoute shop/web of a.yaml`.
    pub fn source(&self) -> String {
        let (kind, namespace, name) = &self.key;
        let file = if self.file.is_empty() { String::new() } else { format!(" of {}", self.file) };
        format!("{kind} {namespace}/{name}{file}")
    }

    /// The object's creation time, as the claim that decides between a TLS passthrough route and an
    /// HTTP route for the same host.
    pub(crate) fn claim(&self) -> TlsHostClaim {
        TlsHostClaim { created: self.metadata.creation_timestamp.clone() }
    }

    /// The prefix of the ids of this object's rules. It is unambiguous because a namespace cannot
    /// contain a dot.
    pub(crate) fn id(&self) -> String {
        format!("{}.{}", self.namespace(), self.name())
    }
}

impl<S: Any + Debug + Send + Sync> AnyResource for KubernetesResource<S> {}

impl<S> Deref for KubernetesResource<S> {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.object
    }
}

impl Deref for AnyObject {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.0
    }
}

/// Hashes all fields of an object that a translation may read.
fn input_hash(spec: &Value, metadata: &ObjectMeta) -> u64 {
    HASHER.hash_one((
        spec,
        &metadata.labels,
        &*metadata.annotations,
        &metadata.uid,
        &metadata.generation,
        &metadata.creation_timestamp,
        &metadata.deletion_timestamp,
    ))
}
