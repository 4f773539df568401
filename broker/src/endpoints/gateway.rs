//! Detects whether this process runs in a container, and finds the gateways of its default routes.
//!
//! A client on the host that connects to a published port appears to come from a gateway. The parent module
//! decides which address that client gets. All paths are relative to a root directory, which tests replace.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// Files that Docker and Podman create in a container.
const CONTAINER_MARKERS: [&str; 2] = [".dockerenv", "run/.containerenv"];
/// A pod's service account directory. A pod's gateway is its node, which publishes no ports.
const KUBERNETES: &str = "var/run/secrets/kubernetes.io";
const ROUTES_4: &str = "proc/net/route";
const ROUTES_6: &str = "proc/net/ipv6_route";

/// The gateways of the container with this root. Empty outside a container, or if the gateway is not the
/// container's host.
pub(crate) fn detect(root: &Path) -> BTreeSet<IpAddr> {
    let is_container = CONTAINER_MARKERS.iter().any(|mark| root.join(mark).exists());
    if !is_container || root.join(KUBERNETES).exists() {
        return BTreeSet::new();
    }
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let (four, six) = (read(ROUTES_4), read(ROUTES_6));
    four.lines()
        .filter_map(parse_ipv4_route)
        .chain(six.lines().filter_map(parse_ipv6_route))
        .collect()
}

/// The gateway of a line of `/proc/net/route` that is a default route: `Iface Destination Gateway
/// Flags RefCnt Use Metric Mask …`, addresses as hexadecimal words of the machine's byte order.
fn parse_ipv4_route(line: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let word = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok();
    let (destination, gateway, mask) = (word(1)?, word(2)?, word(7)?);
    (destination == 0 && mask == 0 && gateway != 0)
        .then(|| IpAddr::V4(Ipv4Addr::from(gateway.to_ne_bytes())))
}

/// The same for `/proc/net/ipv6_route`: `destination length source length gateway …`, with addresses in
/// network byte order.
fn parse_ipv6_route(line: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let address = |index: usize| u128::from_str_radix(fields.get(index)?, 16).ok();
    let (destination, length, gateway) = (address(0)?, address(1)?, address(4)?);
    (destination == 0 && length == 0 && gateway != 0)
        .then(|| IpAddr::V6(Ipv6Addr::from_bits(gateway)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUR: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
        eth0\t00000000\t010011AC\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
        eth0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
    const SIX: &str = "fd4d6169000000000000000000000000 40 00000000000000000000000000000000 00 \
        00000000000000000000000000000000 00000100 00000001 00000000 00000001 eth0\n\
        00000000000000000000000000000000 00 00000000000000000000000000000000 00 \
        fd4d6169000000000000000000000001 00000400 00000001 00000000 00000003 eth0\n";

    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [(ROUTES_4, FOUR), (ROUTES_6, SIX)].iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn the_default_routes_of_a_container_are_its_gateways() {
        let expected = ["172.17.0.1", "fd4d:6169::1"].map(|text| text.parse().unwrap());
        for mark in CONTAINER_MARKERS {
            let root = root(&[(mark, "")]);
            assert_eq!(detect(root.path()), BTreeSet::from(expected), "{mark}");
        }
    }

    #[test]
    fn a_plain_host_and_a_pod_have_no_gateways() {
        assert!(detect(root(&[]).path()).is_empty());
        let pod = root(&[(".dockerenv", ""), ("var/run/secrets/kubernetes.io/token", "x")]);
        assert!(detect(pod.path()).is_empty());
    }

    #[test]
    fn malformed_route_lines_are_skipped() {
        let odd = [(ROUTES_4, "eth0 zz\n\n0 0 0\n"), (ROUTES_6, "x\n"), (".dockerenv", "")];
        assert!(detect(root(&odd).path()).is_empty());
    }
}
