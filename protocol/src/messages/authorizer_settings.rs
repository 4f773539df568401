//! Ottla's tagged field in DescribeAcls for the authorizer's settings, which DescribeConfigs withholds.
//!
//! The value is a boolean byte, followed by `super.users` in UTF-8. It is sent only if the request has the
//! same tag, so Kafka's clients never see it.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthorizerSettings {
    /// `allow.everyone.if.no.acl.found`
    pub allow_without_acl: bool,
    /// `super.users`
    pub super_users: String,
    /// Whether `Group:` ACLs can match a client.
    pub has_groups: bool,
}

impl AuthorizerSettings {
    pub const TAG: i32 = crate::extensions::AUTHORIZER_SETTINGS.tag();
    const GROUPS_TAG: i32 = crate::extensions::GROUP_PRINCIPALS.tag();

    /// Adds the settings to the tagged fields of a response.
    pub fn write(&self, fields: &mut BTreeMap<i32, Bytes>) {
        let mut field = vec![u8::from(self.allow_without_acl)];
        field.extend_from_slice(self.super_users.as_bytes());
        fields.insert(Self::TAG, field.into());
        fields.extend(self.has_groups.then_some((Self::GROUPS_TAG, Bytes::new())));
    }

    /// `None` if the broker does not report them.
    #[must_use]
    pub fn read(fields: &BTreeMap<i32, Bytes>) -> Option<Self> {
        let (allow, users) = fields.get(&Self::TAG)?.split_first()?;
        let super_users = String::from_utf8(users.to_vec()).ok()?;
        Some(Self {
            allow_without_acl: *allow != 0,
            super_users,
            has_groups: fields.contains_key(&Self::GROUPS_TAG),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_are_read_back() {
        let mut fields = BTreeMap::new();
        assert_eq!(AuthorizerSettings::read(&fields), None);
        let settings = AuthorizerSettings {
            allow_without_acl: true,
            super_users: "User:a;User:b".to_owned(),
            has_groups: true,
        };
        settings.write(&mut fields);
        assert_eq!(AuthorizerSettings::read(&fields), Some(settings));
    }
}
