//! Limits the bytes that a small input can expand to, through variables, includes or templates.

use std::cell::Cell;

use serde_json::Value;

/// The bytes that an expansion may still produce.
pub(crate) struct Budget {
    /// What expands, as the plural subject of the error message.
    subject: &'static str,
    limit: usize,
    // Invariant: at most `limit`.
    used: Cell<usize>,
}

impl Budget {
    pub(crate) fn new(subject: &'static str, limit: usize) -> Budget {
        Budget { subject, limit, used: Cell::new(0) }
    }

    /// Checks that further bytes would fit, and fails with a message for people otherwise.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), String> {
        if bytes > self.limit - self.used.get() {
            return Err(format!("{} expand to more than {} MiB", self.subject, self.limit >> 20));
        }
        Ok(())
    }

    /// Counts bytes if they fit.
    pub(crate) fn take(&self, bytes: usize) -> Result<(), String> {
        self.check(bytes)?;
        self.used.update(|used| used + bytes);
        Ok(())
    }

    /// Counts the approximate memory of a value.
    pub(crate) fn take_value(&self, value: &Value) -> Result<(), String> {
        self.take(size(value))
    }
}

fn size(value: &Value) -> usize {
    let inside = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(entries) => entries.iter().map(|(key, value)| key.len() + size(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + inside
}
