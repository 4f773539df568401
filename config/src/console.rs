//! Web console configuration: its mode, public URL and trusted proxies.
//!
//! Console users are not configured here; they are the users of the Kafka listeners.

use std::net::IpAddr;

use crate::error::ConfigError;
use crate::typed::TypedValues;

const URL: &str = "ottla.console.url";
const PROXIES: &str = "ottla.console.proxies";

/// Whether the console is disabled, read-only or fully enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    Off,
    /// Read-only: the console shows everything but allows no changes.
    Read,
    On,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    pub mode: ConsoleMode,
    /// The public URL behind a reverse proxy, such as `https://kafka.example/ottla/`.
    pub url: Option<String>,
    /// The CIDR ranges, such as `10.0.0.7/32`, of proxies whose `X-Forwarded-For` header is trusted.
    pub proxies: Vec<String>,
}

impl ConsoleConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let mode = match typed.text("ottla.console")?.as_str() {
            "on" => ConsoleMode::On,
            "read" => ConsoleMode::Read,
            _ => ConsoleMode::Off,
        };
        let url = typed.text(URL)?;
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let has_host = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':']));
        if !url.is_empty() && !has_host {
            let reason = "write it as a browser shows it, such as https://kafka.example/ottla/";
            return Err(ConfigError::invalid(URL, url, reason));
        }
        let proxies = typed.list(PROXIES)?.into_iter().map(|text| {
            let network = parse_cidr(&text);
            let reason = "write addresses or networks, such as 10.0.0.7 or 10.0.0.0/24";
            network.ok_or_else(|| ConfigError::invalid(PROXIES, text, reason))
        });
        let proxies = proxies.collect::<Result<_, _>>()?;
        Ok(Self { mode, url: Some(url).filter(|url| !url.is_empty()), proxies })
    }
}

/// Validates a CIDR range. A bare IP address becomes a range of that one address.
fn parse_cidr(text: &str) -> Option<String> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let max_bits = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits
        .map_or(Some(max_bits), |bits| bits.parse::<u8>().ok().filter(|bits| *bits <= max_bits))?;
    Some(format!("{address}/{bits}"))
}
