//! Amazon MSK's IAM login, from the settings of Amazon's library for Java.
//!
//! MSK takes the same signed URL in two mechanisms. Like Amazon's signers for other languages, this module
//! sends it as an OAUTHBEARER token, also if the settings say `AWS_MSK_IAM`.
//! Invariant: a token is sent only over TLS, because anyone who reads it can log in to the region's clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_authentication::{HostEnv, SecurityProblem};
use ottla_client::handshake::Diagnosis;
use ottla_config::Secret;
use ottla_object_store::aws::{self, Role, Signer, SignerOptions};
use ottla_platform::clock::SystemClock;
use ottla_platform::host::Host;

use crate::values::{SettingsError, Values, parse_bootstrap};

pub(crate) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const MECHANISM: &str = "sasl.mechanism";
/// Java's default, which a role's trust policy may require.
const SESSION_NAME: &str = "aws-msk-iam-auth";
const CHECK_CREDENTIALS: &str = "give this process AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a \
     key in ~/.aws/credentials, or a role of its machine or pod; check awsProfileName and awsRoleArn";

/// The fix for a token that the broker rejects.
pub const CHECK_POLICY: &str = "check that the IAM policy allows kafka-cluster:Connect on this \
     cluster, that the credentials and the region are right, and this machine's clock";

/// Amazon asks clients to wait this long after a throttled login.
pub(crate) const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// Whether MSK has refused a login because of its limit on new connections.
pub(crate) fn is_throttled(reason: &str) -> bool {
    reason.contains("Too many connects")
}

/// It quotes nothing of the login, so a mirror's status may show it.
pub(crate) fn throttled() -> Diagnosis {
    Diagnosis {
        cause: "the broker limits the rate of IAM logins (Too many connects)".to_owned(),
        hint: "find the clients that reconnect often, or use larger MSK brokers".to_owned(),
    }
}

/// Whether this setting asks for IAM, and so for the AWS credentials of this process.
pub fn is_selected_by(key: &str, value: &str) -> bool {
    match key {
        MECHANISM => value == "AWS_MSK_IAM",
        LOGIN_HANDLER => value.trim().ends_with(".IAMOAuthBearerLoginCallbackHandler"),
        _ => false,
    }
}

/// Whether the settings log in with IAM.
pub fn is_selected(settings: &dyn Values) -> bool {
    let selects = |key| settings.get(key).is_some_and(|value| is_selected_by(key, value));
    selects(MECHANISM) || (settings.get(MECHANISM) == Some("OAUTHBEARER") && selects(LOGIN_HANDLER))
}

/// Signs a new token for each login.
#[derive(Debug)]
pub(crate) struct IamTokens {
    signer: Signer,
    /// The host name that a token is signed for. It is never contacted.
    audience: String,
}

impl IamTokens {
    pub(crate) fn new(
        settings: &dyn Values,
        jaas: &BTreeMap<String, String>,
        host: Host,
    ) -> Result<Self, SettingsError> {
        let options = signer_options(settings, jaas)?;
        let audience = format!("kafka.{}.amazonaws.com", options.region);
        let signer = Signer::new(options, &HostEnv { clock: SystemClock::shared(), host });
        Ok(Self { signer: signer.map_err(SettingsError::new)?, audience })
    }

    pub(crate) async fn token(&self) -> Result<Secret, SecurityProblem> {
        let url = Box::pin(self.signer.presign(&self.audience, "kafka-cluster:Connect")).await;
        let url = url.map_err(|cause| SecurityProblem { cause, hint: CHECK_CREDENTIALS.into() })?;
        let agent = concat!("&User-Agent=ottla%2F", env!("CARGO_PKG_VERSION"));
        Ok(Secret::new(URL_SAFE_NO_PAD.encode([url.expose(), agent].concat())))
    }
}

fn signer_options(
    settings: &dyn Values,
    jaas: &BTreeMap<String, String>,
) -> Result<SignerOptions, SettingsError> {
    if !settings.get("security.protocol").is_some_and(|is| is.eq_ignore_ascii_case("SASL_SSL")) {
        return Err(
            SettingsError::new("an IAM login needs TLS").fix("set security.protocol=SASL_SSL")
        );
    }
    let servers = parse_bootstrap(settings.get("bootstrap.servers").unwrap_or_default());
    let servers = servers.unwrap_or_default();
    let region = aws::region(servers.iter().map(String::as_str)).ok_or_else(|| {
        SettingsError::new("an IAM login needs a region, and bootstrap.servers has none")
            .fix("use the brokers' names in amazonaws.com, or set the variable AWS_REGION")
    })?;
    let option = |name: &str| jaas.get(name).cloned();
    let profile = option("awsProfileName");
    // As in Java, a profile replaces the role, and the keys are only for assuming the role.
    let role = option("awsRoleArn").filter(|_| profile.is_none()).map(|arn| Role {
        arn,
        session_name: option("awsRoleSessionName").unwrap_or_else(|| SESSION_NAME.to_owned()),
        external_id: option("awsRoleExternalId").map(Secret::new),
        sts_region: option("awsStsRegion").filter(|name| name != "aws-global"),
    });
    let keys = [
        ("aws_access_key_id", "awsRoleAccessKeyId"),
        ("aws_secret_access_key", "awsRoleSecretAccessKey"),
        ("aws_session_token", "awsRoleSessionToken"),
    ];
    let keys = keys.into_iter().filter(|_| role.is_some());
    let credentials =
        keys.filter_map(|(key, name)| Some((key, Secret::new(option(name)?)))).collect();
    let service = "kafka-cluster".to_owned();
    Ok(SignerOptions { service, region, credentials, profile, role, store: None })
}

#[cfg(test)]
mod tests {
    use ottla_security::jaas::LoginModule;

    use super::*;

    fn read(protocol: &str, options: &str) -> Result<SignerOptions, SettingsError> {
        let servers = "proxy:1,boot-x.c1.kafka-serverless.eu-west-3.amazonaws.com:9098";
        let module = LoginModule::parse(&format!("x.IAMLoginModule required {options};")).unwrap();
        let settings = vec![("security.protocol", protocol), ("bootstrap.servers", servers)];
        signer_options(&settings, &module.options)
    }

    #[test]
    fn javas_options_choose_the_same_identity() {
        let role = "awsRoleArn=r awsRoleAccessKeyId=i awsRoleSecretAccessKey=geheim";
        let options = read("sasl_ssl", role).unwrap();
        assert!(!format!("{options:?}").contains("geheim"));
        assert_eq!((&*options.region, options.credentials.len()), ("eu-west-3", 2));
        assert_eq!(options.role.unwrap().session_name, SESSION_NAME);
        let options = read("SASL_SSL", &format!("{role} awsProfileName=p")).unwrap();
        assert!(options.role.is_none() && options.credentials.is_empty());
        assert!(read("SASL_PLAINTEXT", "").unwrap_err().message.contains("needs TLS"));
    }
}
