//! Evaluates the subset of Go templates that is common in Traefik's `defaultRule` and dynamic
//! files.
//!
//! Supports fields, strings, parentheses, pipes and a few functions. Any other construct, such as
//! `if` or `range`, is reported as an error.

use serde_json::{Value, json};

use super::budget::Budget;
use super::host::Variables;

const MAX_DEPTH: usize = 16;

/// Replaces each `{{ … }}`. `data` holds the fields, such as `.Name`. Every intermediate
/// value counts against the `budget`.
pub(super) fn render(
    text: &str,
    data: &Value,
    variables: Variables<'_>,
    budget: &Budget,
) -> Result<String, String> {
    let mut rendered = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, next) = after.split_once("}}").ok_or("unclosed {{")?;
        rendered.push_str(if action.starts_with("- ") { before.trim_end() } else { before });
        rest = if action.ends_with(" -") { next.trim_start() } else { next };

        let mut reader =
            TemplateEvaluator { rest: action.trim_matches('-'), data, variables, budget };
        match reader.pipeline(0)? {
            Value::String(value) if reader.rest.is_empty() => rendered.push_str(&value),
            _ => return Err(format!("{{{{{action}}}}} does not evaluate to a string")),
        }
    }

    Ok(rendered + rest)
}

struct TemplateEvaluator<'a> {
    rest: &'a str,
    data: &'a Value,
    variables: Variables<'a>,
    budget: &'a Budget,
}

impl<'a> TemplateEvaluator<'a> {
    fn pipeline(&mut self, depth: usize) -> Result<Value, String> {
        if depth > MAX_DEPTH {
            return Err("parentheses are nested too deeply".to_owned());
        }

        let mut value = self.command(None, depth)?;
        while self.consume('|') {
            value = self.command(Some(value), depth)?;
        }
        Ok(value)
    }

    /// Evaluates an operand or a function call. A piped value becomes the last argument.
    fn command(&mut self, piped: Option<Value>, depth: usize) -> Result<Value, String> {
        self.rest = self.rest.trim_start();
        if piped.is_none() && !self.rest.starts_with(char::is_alphabetic) {
            return self.operand(depth);
        }

        let function = self.word();
        let mut arguments = Vec::new();
        while self.rest.trim_start().starts_with(['.', '"', '`', '(']) {
            arguments.push(self.operand(depth)?);
        }
        arguments.extend(piped);

        // Check the functions that can multiply their input before calling them.
        let added = match (function, &arguments[..]) {
            ("replace", [Value::String(old), Value::String(new), Value::String(text)]) => {
                text.matches(old.as_str()).count().saturating_mul(new.len())
            }
            ("splitList", [Value::String(separator), Value::String(text)]) => {
                text.matches(separator.as_str()).count() * size_of::<Value>()
            }
            _ => 0,
        };
        self.budget.check(added)?;

        let value = self.call(function, &arguments)?;
        self.budget.take_value(&value)?;
        Ok(value)
    }

    fn operand(&mut self, depth: usize) -> Result<Value, String> {
        if self.consume('(') {
            let value = self.pipeline(depth + 1)?;
            if !self.consume(')') {
                return Err("unclosed parenthesis".to_owned());
            }
            return Ok(value);
        }

        for quote in ['"', '`'] {
            if self.consume(quote) {
                let (text, rest) =
                    self.rest.split_once(quote).ok_or("unterminated quoted string")?;
                self.rest = rest;
                return Ok(json!(text));
            }
        }

        let word = self.word();
        let field =
            if word.starts_with('.') { self.data.pointer(&word.replace('.', "/")) } else { None };
        let field = field.ok_or_else(|| format!("{word} is not supported"))?;
        self.budget.take_value(field)?;
        Ok(field.clone())
    }

    fn call(&self, function: &str, arguments: &[Value]) -> Result<Value, String> {
        use Value::{Array, Object, String as Text};

        Ok(match (function, arguments) {
            ("env", [Text(name)]) => {
                json!(
                    (self.variables)(name)
                        .ok_or(format!("environment variable {name} is not set"))?
                )
            }
            ("index", [Object(entries), Text(key)]) => {
                entries.get(key).cloned().unwrap_or(json!(""))
            }
            ("normalize", [Text(text)]) => {
                let words = text.split(|c: char| !c.is_alphanumeric());
                json!(words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-"))
            }
            ("lower", [Text(text)]) => json!(text.to_lowercase()),
            ("trimPrefix", [Text(start), Text(text)]) => {
                json!(text.trim_prefix(start.as_str()))
            }
            ("trimSuffix", [Text(end), Text(text)]) => {
                json!(text.trim_suffix(end.as_str()))
            }
            ("replace", [Text(old), Text(new), Text(text)]) => {
                json!(text.replace(old.as_str(), new))
            }
            ("default", [Text(second), Text(first)]) | ("or", [Text(first), Text(second)]) => {
                json!(if first.is_empty() { second } else { first })
            }
            ("splitList", [Text(separator), Text(text)]) => {
                json!(text.split(separator.as_str()).collect::<Vec<_>>())
            }
            ("first", [Array(items)]) => items.first().cloned().unwrap_or_default(),
            _ => return Err(format!("unsupported use of template function `{function}`")),
        })
    }

    fn consume(&mut self, mark: char) -> bool {
        self.rest = self.rest.trim_start();
        let rest = self.rest.strip_prefix(mark);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn word(&mut self) -> &'a str {
        let is_end = |c: char| c.is_whitespace() || "|()\"`".contains(c);
        let (word, rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        self.rest = rest;
        word
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_supported_go_templates_and_rejects_others() {
        let data = json!({ "Name": "wiki_home", "Labels": { "a.b": "docs" } });
        let budget = Budget::new("templates", 1 << 20);
        let variables = |name: &str| (name == "D").then(|| "x".to_owned());
        let render = |text| render(text, &data, &variables, &budget);

        for (text, expected) in [
            ("{{ normalize .Name }}.{{env `D`}}", "wiki-home.x"),
            ("a {{- index .Labels \"a.b\" -}} b", "adocsb"),
            ("{{ .Name | splitList \"_\" | first }}", "wiki"),
            ("{{ or (index .Labels \"none\") (trimSuffix \"_home\" .Name) }}", "wiki"),
        ] {
            assert_eq!(render(text).unwrap(), expected);
        }

        for text in ["{{ if .Name }}a{{ end }}", "{{ .Id }}", "{{ env \"E\" }}", "{{ .Name", "{{}}"]
        {
            assert!(render(text).is_err(), "{text}");
        }
    }
}
