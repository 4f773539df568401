//! SASL of one listener: its mechanisms with their accounts, and the exchange of messages.
//!
//! Owns: [`SaslRules`], made of a [`SaslConfig`]. Never: the mechanisms' own messages (`ottla_security::sasl`
//! has them). Invariant: a mechanism that is not enabled is not served.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use ottla_config::security::{MechanismConfig, SaslConfig};
use ottla_security::jaas::{JaasError, LoginModule};
use ottla_security::sasl::Mechanism;
use ring::rand::{SecureRandom as _, SystemRandom};

pub mod accounts;
pub(crate) mod negotiation;
mod tokens;

use accounts::{Credentials, Known};
use tokens::Tokens;

use crate::Machine;

/// Why a listener's SASL cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum SaslSetupError {
    #[error("{key}: {error}")]
    Jaas { key: String, error: JaasError },
    #[error(
        "{mechanism} needs accounts: set {key}=org.apache.kafka.common.security.plain.PlainLoginModule \
         required user_NAME=\"PASSWORD\";"
    )]
    NoAccounts { mechanism: &'static str, key: String },
    #[error("{key} is for {found}; {mechanism} has {wanted}")]
    OtherModule { key: String, mechanism: &'static str, found: String, wanted: &'static str },
    #[error(
        "{key} has no username=\"NAME\" password=\"PASSWORD\": brokers say by them who they are to \
         each other"
    )]
    NoLogin { key: String },
    #[error(
        "{key} gives the user {user} an empty password, so anyone could log in as that user: set a \
         password or remove the user. If the password comes from a variable or a file, that is empty"
    )]
    EmptyPassword { key: String, user: String },
    #[error("sasl.oauthbearer.jwks.endpoint.url: {0}")]
    Jwks(String),
    #[error("the system gives no random numbers")]
    Random,
}

/// What a listener asks of those who authenticate.
pub struct SaslRules {
    mechanisms: Vec<MechanismRules>,
    pub(crate) message_bytes_max: usize,
    tokens: Tokens,
    credentials: Arc<dyn Credentials>,
    secret: [u8; 32],
}

struct MechanismRules {
    mechanism: Mechanism,
    session_max: Option<Duration>,
    known: Known,
}

impl std::fmt::Debug for SaslRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SaslRules").finish_non_exhaustive()
    }
}

impl SaslRules {
    /// # Errors
    /// What is wrong with the settings.
    pub fn new(
        listener: &str,
        config: &SaslConfig,
        credentials: Arc<dyn Credentials>,
        machine: &Machine,
    ) -> Result<Self, SaslSetupError> {
        let (mut mechanisms, mut tokens) = (Vec::new(), Tokens::Nowhere);
        for of in &config.mechanisms {
            let Some(mechanism) = Mechanism::of_name(&of.name) else { continue };
            let key = jaas_key(listener, mechanism);
            let module = module(of, &key)?;
            check_module(mechanism, module.as_ref(), &key)?;
            if mechanism == Mechanism::OAuthBearer {
                tokens = Tokens::new(&config.tokens, module.as_ref(), machine)?;
            }
            let known = Known::of(mechanism, module.as_ref(), &key)?;
            mechanisms.push(MechanismRules { mechanism, session_max: of.session_max, known });
        }
        Ok(Self {
            mechanisms,
            message_bytes_max: config.message_bytes_max as usize,
            tokens,
            credentials,
            secret: random()?,
        })
    }

    /// The names of the enabled mechanisms.
    pub(crate) fn names(&self) -> Vec<StrBytes> {
        let names = self.mechanisms.iter().map(|of| of.mechanism.name());
        names.map(StrBytes::from_static_str).collect()
    }

    /// Waits for what a client's message is judged by, where that has to be fetched: not for long.
    pub(crate) async fn prepare_for(&self, mechanism: Mechanism, message: &[u8]) {
        if mechanism == Mechanism::OAuthBearer {
            self.tokens.arrive_for(message).await;
        }
    }

    fn of_name(&self, name: &str) -> Option<&MechanismRules> {
        self.mechanisms.iter().find(|of| of.mechanism.name() == name)
    }

    fn of(&self, mechanism: Mechanism) -> Option<&MechanismRules> {
        self.mechanisms.iter().find(|of| of.mechanism == mechanism)
    }
}

/// The line of a mechanism, read.
pub(crate) fn module(
    of: &MechanismConfig,
    key: &str,
) -> Result<Option<LoginModule>, SaslSetupError> {
    let module = of.jaas.as_ref().map(|line| LoginModule::parse(line.expose())).transpose();
    module.map_err(|error| SaslSetupError::Jaas { key: key.to_owned(), error })
}

/// Where Kafka's users write the line.
pub(crate) fn jaas_key(listener: &str, mechanism: Mechanism) -> String {
    let (listener, mechanism) = (listener.to_lowercase(), mechanism.name().to_lowercase());
    format!("listener.name.{listener}.{mechanism}.sasl.jaas.config")
}

fn check_module(
    mechanism: Mechanism,
    module: Option<&LoginModule>,
    key: &str,
) -> Result<(), SaslSetupError> {
    let wanted = match mechanism {
        Mechanism::Plain => "PlainLoginModule",
        Mechanism::Scram(_) => "ScramLoginModule",
        Mechanism::OAuthBearer => "OAuthBearerLoginModule",
    };
    let (key, mechanism_name) = (key.to_owned(), mechanism.name());
    match module {
        None if mechanism == Mechanism::Plain => {
            Err(SaslSetupError::NoAccounts { mechanism: mechanism_name, key })
        }
        Some(module) if module.simple_name() != wanted => Err(SaslSetupError::OtherModule {
            key,
            mechanism: mechanism_name,
            found: module.simple_name().to_owned(),
            wanted,
        }),
        _ => Ok(()),
    }
}

/// Bytes that nobody foresees.
fn random<const N: usize>() -> Result<[u8; N], SaslSetupError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| SaslSetupError::Random)?;
    Ok(bytes)
}
