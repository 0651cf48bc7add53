//! Rates, shares and latencies in tables. What is unknown is a dash.

pub(super) fn number(value: Option<f64>) -> String {
    let digits = |number: f64| if number < 10.0 { 1 } else { 0 };
    value.map_or("-".to_owned(), |number| format!("{number:.*}", digits(number)))
}

pub(super) fn percent(share: Option<f64>) -> String {
    share.map_or("-".to_owned(), |share| format!("{:.2} %", share * 100.0))
}

pub(super) fn millis(value: Option<f64>) -> String {
    value.map_or("-".to_owned(), |ms| format!("{ms:.0} ms"))
}
