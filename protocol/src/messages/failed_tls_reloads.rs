//! Ottla's tagged field in DescribeLogDirs for the listeners that cannot reload their certificates.
//!
//! That API is answered by each broker itself, and needs Describe on the cluster. The value is the listeners'
//! names, separated by commas. It is sent only if the request has the same tag.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailedTlsReloads(pub Vec<String>);

impl FailedTlsReloads {
    pub const TAG: i32 = crate::extensions::FAILED_TLS_RELOADS.tag();

    /// Adds the listeners to the tagged fields of a response.
    pub fn write(&self, fields: &mut BTreeMap<i32, Bytes>) {
        fields.insert(Self::TAG, self.0.join(",").into());
    }

    /// `None` if the broker does not report them.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        let names = std::str::from_utf8(fields.get(&Self::TAG)?).ok()?;
        Some(Self(names.split_terminator(',').map(str::to_owned).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listeners_are_read_back() {
        let mut fields = BTreeMap::new();
        assert_eq!(FailedTlsReloads::read(&fields), None);
        for names in [Vec::new(), vec!["SSL".to_owned(), "CONTROLLER".to_owned()]] {
            let failed = FailedTlsReloads(names);
            failed.write(&mut fields);
            assert_eq!(FailedTlsReloads::read(&fields), Some(failed));
        }
    }
}
