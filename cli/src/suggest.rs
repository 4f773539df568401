//! Formats "did you mean" suggestions for mistyped names.
//!
//! The caller provides the candidates, and the config crate finds the most similar one.

use ottla_config::spelling::nearest;

/// `did you mean "orders"?`, when there is something to suggest.
pub(crate) fn did_you_mean<'a>(
    typed: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    nearest(typed, candidates).map(|name| format!("did you mean \"{name}\"?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_names_are_suggested() {
        let names = ["orders", "payments", "order-items"];
        assert_eq!(nearest("order", names), Some("orders"));
        assert_eq!(nearest("Payment", names), Some("payments"));
        assert_eq!(nearest("clicks", names), None);
        assert_eq!(nearest("a", ["b"]), None, "no letter in common");
        assert_eq!(nearest("odrers", names), Some("orders"), "a swap is one mistake");
        assert_eq!(nearest("rael", ["real"]), Some("real"));
        assert_eq!(did_you_mean("ordrs", names).as_deref(), Some("did you mean \"orders\"?"));
    }
}
