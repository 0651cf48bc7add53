//! Evaluates protecting conditions for every way in which a target may interpret a request's path.
//!
//! Routing compares a path in one normal form. Targets go further: nginx and Flask decode `%2F` and
//! merge slashes, Tomcat drops `;parameters`, and Express ignores case and a trailing slash. A
//! request has to satisfy the protection of each of these interpretations. Nothing here changes
//! what a target receives.

pub mod conditions;
pub mod evidence;
pub mod interpretations;
mod lenient_regex;
mod path_condition;
pub mod path_set;

#[cfg(test)]
mod tests;
