//! Reads all annotations of one Ingress, with the defaults of the ConfigMap.

use super::canary::Canary;
use super::config_map::Global;
use super::external_auth::ExternalAuth;
use super::settings::{NginxSettings, is_off};
use super::{
    access, backend_protocol, client_certificates, mirror, proxying, redirects, untranslated,
};
use crate::client_check::ClientCheck;
use crate::draft::Draft;
use crate::kubernetes::api::object::{Ingress, Key};
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::other_controllers::{AnnotationEffect, effect};
use crate::kubernetes::own_filters::OwnFilters;
use crate::kubernetes::{regions, secrets};
use crate::missing::Note;
use crate::syntax::fields::boolean;

const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// The parsed annotations of an Ingress.
pub(crate) struct Annotations {
    /// The draft that all paths begin with: everything that depends on neither path nor host.
    pub(crate) template: Draft,
    /// Whether `ssl-passthrough` is on. It applies to all paths of the Ingress's hosts, including
    /// the paths of other Ingresses.
    pub(crate) passes_tls: bool,
    /// The check of client certificates for all paths of the Ingress's hosts, or a note that closes
    /// these paths.
    pub(crate) client_check: Option<Result<ClientCheck, Note>>,
    /// A note that closes only new paths. Paths that are already published stay open.
    pub(crate) note_for_new_routes: Option<Note>,
    pub(crate) has_server_snippet: bool,
    pub(crate) own_filters: OwnFilters,
    pub(crate) external_auth: Option<ExternalAuth>,
    pub(crate) canary: Option<Canary>,
    pub(crate) rewrite_target: Option<String>,
    pub(crate) use_regex: bool,
    pub(crate) ssl_redirect: bool,
    pub(crate) force_ssl_redirect: bool,
    /// The scheme with which the targets are reached.
    pub(crate) scheme: &'static str,
    /// Whether `backend-protocol` is set explicitly.
    names_protocol: bool,
    pub(crate) server_name: Option<String>,
    pub(crate) aliases: Vec<String>,
    pub(crate) app_root: Option<String>,
    pub(crate) www_redirect: bool,
    pub(crate) has_cookie_path: bool,
    /// Whether the class or the annotations show that the Ingress is written for ingress-nginx.
    pub(crate) is_for_nginx: bool,
    /// Whether the Ingress has an nginx class, so that the defaults of ingress-nginx apply.
    pub(crate) has_nginx_class: bool,
}

impl Annotations {
    pub(crate) fn read(ingress: &Ingress, global: &Global, cluster: &Cluster) -> Annotations {
        let mut template = Draft::default();
        let (mut settings, requires_https) = collect_settings(ingress, global, &mut template);

        // Record what the Ingress sets itself, and then add the defaults from the ConfigMap.
        let is_for_nginx = global.is_for_nginx() || !settings.values.is_empty();
        let has_cookie_path = settings.values.contains_key("session-cookie-path");
        regions::read(ingress, &mut template);
        let canary = Canary::read(&mut settings);
        if canary.is_none() {
            global.apply(ingress, cluster, &mut settings, &mut template);
        }

        // Translate the settings that become the same filters and fields for all paths.
        access::networks(&mut settings, &mut template);
        access::basic_auth(&mut settings, ingress, global, cluster, &mut template);
        access::cors(&mut settings, &mut template);
        access::rate_limits(&mut settings, &mut template);
        proxying::limits_and_timeouts(&mut settings, &mut template);
        proxying::balance(&mut settings, &mut template);
        proxying::headers(&mut settings, &mut template);
        mirror::read(&mut settings, &mut template);
        redirects::fixed(&mut settings, &mut template);

        // Choose how the pods are reached.
        let names_protocol = settings.values.contains_key("backend-protocol");
        let scheme = backend_protocol::scheme(&mut settings, &mut template);
        let server_name = match scheme {
            "https" => backend_protocol::tls(&mut settings, ingress, cluster, &mut template),
            _ => None,
        };

        // Add the Ingress's own filters, and keep the settings that depend on the host or path.
        let own_filters = apply_own_filters(ingress, &mut settings, &mut template);
        let mut annotations = Annotations {
            passes_tls: settings.text("ssl-passthrough").is_some_and(|value| !is_off(&value)),
            client_check: client_certificates::read(&mut settings, ingress, global, cluster),
            note_for_new_routes: global.note_for_new_routes.clone(),
            has_server_snippet: settings.text("server-snippet").is_some(),
            own_filters,
            external_auth: ExternalAuth::read(&mut settings, &mut template),
            canary,
            rewrite_target: settings.text("rewrite-target"),
            use_regex: settings.flag("use-regex") == Some(true),
            ssl_redirect: settings.flag("ssl-redirect") != Some(false),
            force_ssl_redirect: settings.flag("force-ssl-redirect") == Some(true) || requires_https,
            scheme,
            names_protocol,
            server_name,
            aliases: redirects::aliases(&mut settings, &mut template),
            app_root: settings.text("app-root"),
            www_redirect: settings.flag("from-to-www-redirect") == Some(true),
            has_cookie_path,
            is_for_nginx,
            has_nginx_class: global.is_for_nginx(),
            template,
        };

        untranslated::report_remaining(settings, &mut annotations.template);
        annotations
    }

    /// Returns a warning about `ssl-passthrough`, unless the pods are known to speak TLS. By
    /// default ingress-nginx ignores the annotation, so an Ingress may have it although its pods
    /// speak plain HTTP.
    pub(crate) fn plain_pods_note(&self) -> Option<Note> {
        let what = "ssl-passthrough: TLS handshakes will fail if the pods serve plain HTTP";
        let instead = "set `backend-protocol: HTTPS` if the pods serve TLS; if ingress-nginx runs without \
             --enable-ssl-passthrough, pass --ignore-ssl-passthrough (sync.ignoreSslPassthrough \
             in the chart)";

        match self.scheme {
            "https" => None,
            _ if self.names_protocol => Some(Note::fault(what, instead)),
            _ => Some(Note::advice(what, instead)),
        }
    }
}

/// Returns the annotations for ingress-nginx, and whether an annotation for another controller
/// requires HTTPS. Notes about the other annotations are added to `template`.
fn collect_settings(
    ingress: &Ingress,
    global: &Global,
    template: &mut Draft,
) -> (NginxSettings, bool) {
    let mut settings = NginxSettings::default();
    let mut requires_https = false;

    for (key, value) in ingress.annotations() {
        if let Some(name) = key.strip_prefix(PREFIX) {
            settings.insert(name, value);
            // A template that has run out of networks must not admit every client.
            let is_allow_list = matches!(name, "whitelist-source-range" | "allowlist-source-range");
            if is_allow_list && !settings.values.contains_key(name) {
                settings.reject(name, "without networks");
            }
            continue;
        }
        // Skip the copies of `ssl-passthrough` that Strimzi adds for other controllers.
        if key.ends_with("/ssl-passthrough") && asks_for_passthrough(ingress) {
            continue;
        }

        match effect(key, value) {
            AnnotationEffect::Nothing => {}
            AnnotationEffect::RequiresHttps => requires_https = true,
            AnnotationEffect::Untranslated(note) if global.is_for_nginx() && !note.closes => {
                template.note(untranslated::ignored(key));
            }
            AnnotationEffect::Untranslated(note) => template.note(note),
        }
    }
    template.notes.extend(ingress.metadata.annotations.notes("metadata.annotations"));

    (settings, requires_https)
}

fn asks_for_passthrough(ingress: &Ingress) -> bool {
    ingress.annotations().any(|(key, value)| {
        key.strip_prefix(PREFIX) == Some("ssl-passthrough") && (value == "true" || value == true)
    })
}

/// Adds the filters that the Ingress lists itself, which take precedence over `enable-access-log`.
fn apply_own_filters(
    ingress: &Ingress,
    settings: &mut NginxSettings,
    draft: &mut Draft,
) -> OwnFilters {
    let own_filters = OwnFilters::of(ingress);
    draft.notes.extend(snippet_note(settings, &own_filters));
    own_filters.apply(draft);
    if settings.text("enable-access-log").is_some_and(|it| boolean(&it) == Some(false)) {
        draft.disable_access_log();
    }
    own_filters
}

fn snippet_note(settings: &mut NginxSettings, own_filters: &OwnFilters) -> Option<Note> {
    let snippet = settings.text("configuration-snippet")?;
    let mut note = own_filters.snippet_note("configuration-snippet", "this Ingress")?;
    // Point to `userHeader` if the snippet passes on the user's name. Unless a filter sets that
    // header, clients could forge it.
    if snippet.contains("$remote_user") {
        note.instead +=
            "; to pass $remote_user in a header, use `- basicAuth: { userHeader: NAME }`";
    }
    Some(note)
}

/// The Secrets that the annotations of an Ingress name.
pub(crate) fn secret_references(ingress: &Ingress) -> impl Iterator<Item = Key> {
    ingress.annotations().filter_map(|(key, value)| match key.strip_prefix(PREFIX)? {
        "auth-secret" | "auth-tls-secret" | "proxy-ssl-secret" => {
            Some(secrets::key(value.as_str()?.trim(), ingress))
        }
        _ => None,
    })
}
