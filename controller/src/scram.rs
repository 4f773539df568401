//! Alters the users' SCRAM credentials (KIP-554).
//!
//! [`AlterScramCredentials`] follows Kafka's `ScramControlManager`. The controller never sees a client's
//! password: it is sent salted and hashed, and only the data that verifies it is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU32;

use ottla_security::sasl::scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramHash};

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;

/// Sets and deletes credentials (AlterUserScramCredentials).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct AlterScramCredentials {
    pub deletions: Vec<ScramDeletion>,
    pub upsertions: Vec<ScramUpsertion>,
}

/// Deletes a user's credential for one mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramDeletion {
    pub user: String,
    /// The mechanism's id in the wire protocol.
    pub mechanism: i8,
}

/// Sets a user's credential for one mechanism.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramUpsertion {
    pub user: String,
    pub mechanism: i8,
    pub iterations: i32,
    pub salt: Vec<u8>,
    pub salted_password: Vec<u8>,
}

impl fmt::Debug for ScramUpsertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramUpsertion").field("user", &self.user).finish_non_exhaustive()
    }
}

/// One result for each user that the request names.
pub type AlterScramCredentialsReply = BTreeMap<String, Result<(), ControllerError>>;

impl Command for AlterScramCredentials {
    type Reply = AlterScramCredentialsReply;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<AlterScramCredentialsReply> {
        let mut reply = AlterScramCredentialsReply::new();
        let mut records = BTreeMap::new();
        let duplicates = self.duplicate_users();
        for ScramDeletion { user, mechanism } in self.deletions {
            let decided = check(&user, mechanism).and_then(|mechanism| {
                let known = image.security().credential(&user, mechanism);
                known.ok_or(ControllerError::NoSuchCredential)?;
                Ok(MetadataRecord::ScramCredentialRemoved { user: user.clone(), mechanism })
            });
            record_result(&mut reply, &mut records, user, decided);
        }
        for upsertion in self.upsertions {
            let (user, decided) = (upsertion.user.clone(), upsertion.decide());
            record_result(&mut reply, &mut records, user, decided);
        }
        for user in duplicates {
            // An error that was found before the second mention stays.
            if reply.get(&user).is_none_or(Result::is_ok) {
                reply.insert(user.clone(), Err(ControllerError::CredentialTwice));
            }
            records.remove(&user);
        }
        Decision { records: records.into_values().collect(), reply }
    }
}

impl AlterScramCredentials {
    fn duplicate_users(&self) -> BTreeSet<String> {
        let mut seen = BTreeSet::new();
        let users = self.deletions.iter().map(|entry| &entry.user);
        let users = users.chain(self.upsertions.iter().map(|entry| &entry.user));
        users.filter(|user| !seen.insert(*user)).cloned().collect()
    }
}

/// Records a user's result. The first result wins.
fn record_result(
    reply: &mut AlterScramCredentialsReply,
    records: &mut BTreeMap<String, MetadataRecord>,
    user: String,
    decided: Result<MetadataRecord, ControllerError>,
) {
    if reply.contains_key(&user) {
        return;
    }
    let result = decided.map(|record| {
        records.insert(user.clone(), record);
    });
    reply.insert(user, result);
}

impl ScramUpsertion {
    fn decide(self) -> Result<MetadataRecord, ControllerError> {
        let mechanism = check(&self.user, self.mechanism)?;
        check_iterations(self.iterations)?;
        if self.salted_password.is_empty() {
            return Err(ControllerError::UnacceptableCredential("Password must not be empty"));
        }
        let (salted, salt) = (&self.salted_password, self.salt);
        let credential =
            ScramCredential::from_salted_password(mechanism, salted, salt, self.iterations);
        Ok(MetadataRecord::ScramCredential { user: self.user, mechanism, credential })
    }
}

/// The credentials that a new cluster starts with.
pub(super) fn initial_records(context: &mut DecideContext<'_>) -> Vec<MetadataRecord> {
    let settings = context.settings;
    let records = settings.initial_users.iter().filter_map(|user| {
        let mechanism =
            ScramHash::ALL.into_iter().find(|hash| hash.mechanism() == user.mechanism)?;
        let rounds = NonZeroU32::new(user.iterations.unsigned_abs())?;
        let salt = user.salt.clone().unwrap_or_else(|| context.random.id().as_bytes().to_vec());
        let salted = user.salted_password(|plain| mechanism.salted_password(plain, &salt, rounds));
        let credential =
            ScramCredential::from_salted_password(mechanism, &salted, salt, user.iterations);
        Some(MetadataRecord::ScramCredential { user: user.name.clone(), mechanism, credential })
    });
    records.collect()
}

/// Sets a credential that another cluster has derived from the password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportScramCredential {
    pub user: String,
    pub mechanism: i8,
    pub credential: ScramCredential,
}

impl Command for ImportScramCredential {
    type Reply = AlterScramCredentialsReply;

    fn decide(self, _: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        let (user, mut records) = (self.user.clone(), Vec::new());
        let result = self.into_record().map(|record| records.push(record));
        Decision { records, reply: BTreeMap::from([(user, result)]) }
    }
}

impl ImportScramCredential {
    fn into_record(self) -> Result<MetadataRecord, ControllerError> {
        let Self { user, mechanism, credential } = self;
        let mechanism = check(&user, mechanism)?;
        check_iterations(credential.iterations)?;
        let key_len = match mechanism {
            ScramHash::Sha256 => 32,
            ScramHash::Sha512 => 64,
        };
        if credential.stored_key.len() != key_len || credential.server_key.len() != key_len {
            return Err(ControllerError::UnacceptableCredential("Wrong key length"));
        }
        Ok(MetadataRecord::ScramCredential { user, mechanism, credential })
    }
}

fn check_iterations(iterations: i32) -> Result<(), ControllerError> {
    if iterations < ITERATIONS_MIN {
        return Err(ControllerError::UnacceptableCredential("Too few iterations"));
    }
    if iterations > ITERATIONS_MAX {
        return Err(ControllerError::UnacceptableCredential("Too many iterations"));
    }
    Ok(())
}

fn check(user: &str, mechanism: i8) -> Result<ScramHash, ControllerError> {
    if user.is_empty() {
        return Err(ControllerError::UnacceptableCredential("Username must not be empty"));
    }
    ScramHash::from_id(mechanism).ok_or(ControllerError::UnknownScramMechanism)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;

    use super::super::testing::{Cluster, code_and_message};
    use super::*;

    fn set(user: &str, mechanism: i8, iterations: i32) -> ScramUpsertion {
        let (salt, salted_password) = (b"salt".to_vec(), vec![7; 32]);
        ScramUpsertion { user: user.to_owned(), mechanism, iterations, salt, salted_password }
    }

    fn delete(user: &str, mechanism: i8) -> ScramDeletion {
        ScramDeletion { user: user.to_owned(), mechanism }
    }

    #[test]
    fn a_credential_is_created_changed_and_deleted() {
        let mut cluster = Cluster::new(1);
        let alter = |upsertions, deletions| AlterScramCredentials { upsertions, deletions };
        let reply = cluster.run(alter(vec![set("ann", 1, 4096), set("bob", 2, 8192)], vec![]));
        assert_eq!(reply.into_values().collect::<Vec<_>>(), [Ok(()), Ok(())]);
        cluster.run(alter(vec![set("ann", 1, 5000)], vec![]));
        let known: Vec<_> = cluster.image.security().credentials().collect();
        let hashes = [vec![(ScramHash::Sha256, 5000)], vec![(ScramHash::Sha512, 8192)]];
        assert_eq!(known, [("ann", hashes[0].clone()), ("bob", hashes[1].clone())]);
        cluster.check_replay();
        cluster.run(alter(vec![], vec![delete("ann", 1)]));
        assert_eq!(cluster.image.security().credential("ann", ScramHash::Sha256), None);
        cluster.check_replay();
    }

    #[test]
    fn each_user_has_one_result_and_an_error_changes_nothing() {
        let mut cluster = Cluster::new(1);
        let reply = cluster.run(AlterScramCredentials {
            deletions: vec![delete("gone", 1), delete("", 1), delete("both", 9)],
            upsertions: vec![
                set("few", 1, 4095),
                set("many", 1, 16_385),
                set("kind", 3, 4096),
                set("twice", 1, 4096),
                set("twice", 2, 4096),
                set("both", 1, 4096),
            ],
        });
        let expected = [
            ("", ErrorCode::UnacceptableCredential, "Username must not be empty"),
            ("both", ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"),
            ("few", ErrorCode::UnacceptableCredential, "Too few iterations"),
            (
                "gone",
                ErrorCode::ResourceNotFound,
                "Attempt to delete a user credential that does not exist",
            ),
            ("kind", ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"),
            ("many", ErrorCode::UnacceptableCredential, "Too many iterations"),
            (
                "twice",
                ErrorCode::DuplicateResource,
                "A user credential cannot be altered twice in the same request",
            ),
        ];
        assert_eq!(reply.len(), expected.len());
        for ((user, result), (name, code, message)) in reply.into_iter().zip(expected) {
            assert_eq!(
                (user.as_str(), code_and_message(result)),
                (name, (code, message.to_owned()))
            );
        }
        assert_eq!(cluster.image.security().credentials().count(), 0);
    }

    #[test]
    fn an_import_needs_keys_of_its_mechanism_and_enough_iterations() {
        let (mut cluster, hash) = (Cluster::new(1), ScramHash::Sha256);
        for (mechanism, iterations, stored) in [(2, 4096, 0), (1, 4095, 0), (1, 4096, 1)] {
            let credential = ScramCredential::from_salted_password(hash, b"x", vec![1], iterations);
            let user = "ann".to_owned();
            let reply = cluster.run(ImportScramCredential { user, mechanism, credential });
            assert_eq!(reply["ann"].is_ok(), stored == 1);
            assert_eq!(cluster.image.security().credentials().count(), stored);
        }
    }

    #[test]
    fn debug_output_hides_the_salted_password() {
        let text = format!("{:?}", set("ann", 1, 4096));
        assert!(text.contains("ann") && !text.contains('7'), "{text}");
    }
}
