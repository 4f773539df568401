//! Parses the SCRAM users of a new cluster, in the syntax of `kafka-storage format --add-scram`.
//!
//! Invariant: an error never contains a password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::ConfigError;
use crate::secret::Secret;

pub(super) const KEY: &str = "ottla.cluster.scram.users";
const MECHANISMS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
const ITERATIONS: std::ops::RangeInclusive<i32> = 4_096..=16_384;

/// One user's credential for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialUser {
    pub mechanism: &'static str,
    pub name: String,
    pub iterations: i32,
    /// `None` gets a random salt.
    pub salt: Option<Vec<u8>>,
    /// The password, or the salted password in base64.
    password: Secret,
    is_salted: bool,
}

impl InitialUser {
    /// The salted password. `salt` derives it from a plain one.
    pub fn salted_password(&self, salt: impl FnOnce(&str) -> Vec<u8>) -> Vec<u8> {
        let text = self.password.expose();
        if self.is_salted { STANDARD.decode(text).unwrap_or_default() } else { salt(text) }
    }
}

/// Parses one user per line.
pub(super) fn parse(text: &str) -> Result<Vec<InitialUser>, ConfigError> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let users = lines.zip(1..).map(|(line, number)| {
        parse_user(line)
            .map_err(|reason| ConfigError::Rejected(format!("{KEY}, user {number}: {reason}")))
    });
    users.collect()
}

fn parse_user(line: &str) -> Result<InitialUser, &'static str> {
    let syntax = "write SCRAM-SHA-256=[name=NAME,password=PASSWORD]";
    let (mechanism, fields) =
        line.strip_suffix(']').and_then(|line| line.split_once("=[")).ok_or(syntax)?;
    let mechanism = MECHANISMS.into_iter().find(|known| *known == mechanism);
    let mechanism = mechanism.ok_or("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512")?;
    let decode =
        |text: &str| STANDARD.decode(text).map_err(|_| "salt and saltedpassword must be base64");
    let (mut name, mut salt, mut password, mut iterations) =
        (None, None, None, *ITERATIONS.start());
    for field in fields.split(',') {
        let (key, value) = field.split_once('=').ok_or(syntax)?;
        let value =
            value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
        match key {
            "name" => name = Some(value.to_owned()),
            "salt" => salt = Some(decode(value)?),
            "password" | "saltedpassword" if password.is_some() => {
                return Err("give only one password");
            }
            "password" => password = Some((value, false)),
            "saltedpassword" => password = Some((decode(value).map(|_| value)?, true)),
            "iterations" => {
                let count = value.parse().ok().filter(|count| ITERATIONS.contains(count));
                iterations = count.ok_or("iterations must be from 4096 to 16384")?;
            }
            _ => return Err("the fields are name, password, iterations, salt and saltedpassword"),
        }
    }
    let name = name.filter(|name| !name.is_empty()).ok_or("the name is missing")?;
    let (password, is_salted) = password.ok_or("the password is missing")?;
    if is_salted && salt.is_none() {
        return Err("saltedpassword needs its salt");
    }
    Ok(InitialUser {
        mechanism,
        name,
        iterations,
        salt,
        password: Secret::new(password),
        is_salted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_read_as_kafka_storage_reads_them() {
        let text = "SCRAM-SHA-256=[name=ann,password=\"a=b]\"]\n\n\
                    SCRAM-SHA-512=[name=bob,iterations=8192,salt=\"YQ==\",saltedpassword=Yg==]\n";
        let [ann, bob] = &parse(text).unwrap()[..] else { panic!("two users") };
        assert_eq!(ann.salted_password(|password| password.into()), b"a=b]");
        assert_eq!(
            (&*bob.name, bob.iterations, bob.salt.as_deref()),
            ("bob", 8192, Some(&b"a"[..]))
        );
        assert_eq!(bob.salted_password(|_| Vec::new()), b"b");
        for wrong in [
            "name=ann,password=geheim",
            "SCRAM-SHA-1=[name=ann,password=geheim]",
            "SCRAM-SHA-256=[password=geheim]",
            "SCRAM-SHA-256=[name=ann,password=x,geheim]",
            "SCRAM-SHA-256=[name=ann,password=geheim,iterations=1]",
            "SCRAM-SHA-256=[name=ann,saltedpassword=Yg==]",
        ] {
            assert!(!parse(wrong).expect_err(wrong).to_string().contains("geheim"), "{wrong}");
        }
    }
}
