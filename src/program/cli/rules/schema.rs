//! `tradewind schema`: prints the JSON Schema of rule files, for editors.

use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_rules::documents::json_schema::json_schema;

pub(crate) fn print() -> Result<(), CommandFailure> {
    output::print(Format::Json, &json_schema(), String::new)
}
