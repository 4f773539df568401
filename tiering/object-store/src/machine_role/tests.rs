//! Checks which settings replace the library's choice. `tests/aws` checks the keys that sign requests.

use ottla_authentication::HostEnv;
use ottla_platform::clock::SystemClock;
use ottla_platform::host::Host;

use super::*;

/// Gives the variables in `environment`, which has `NAME=VALUE` or `NAME` between spaces.
fn pairs(environment: &str) -> impl Iterator<Item = (&str, &str)> {
    environment.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "dummy")))
}

fn lookup(environment: &str) -> impl Fn(&str) -> Option<String> {
    move |name| pairs(environment).find(|(own, _)| *own == name).map(|(_, value)| value.to_owned())
}

async fn check<T: Debug>(
    provider: Option<Arc<dyn CredentialProvider<Credential = T>>>,
    environment: &str,
    expected: Option<&str>,
) {
    assert_eq!(provider.is_some(), expected.is_some(), "{environment}");
    if let Some((provider, expected)) = provider.zip(expected) {
        let error = provider.get_credential().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{environment}: {error}");
    }
}

#[tokio::test]
async fn an_incomplete_aws_source_is_not_skipped() {
    let clock = SystemClock::shared();
    // Without the machine's role, this transport sends no request for credentials.
    let host_env = HostEnv { clock: Arc::clone(&clock), host: Host::System };
    let transport = HttpTransport::new(host_env, None, false);
    for (environment, expected) in [
        ("", None),
        ("AWS_ACCESS_KEY_ID AWS_SESSION_TOKEN AWS_WEB_IDENTITY_TOKEN_FILE", None),
        ("AWS_WEB_IDENTITY_TOKEN_FILE AWS_ROLE_ARN", None),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", None),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI AWS_CONTAINER_AUTHORIZATION_TOKEN", None),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", Some("without AWS_ROLE_ARN")),
        ("AWS_SESSION_TOKEN", Some("without its key")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", Some("without AWS_CONTAINER")),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://localhost.invalid/", Some("needs https")),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://[::1]:1/", Some("role is not enabled")),
    ] {
        let mut builder = AmazonS3Builder::new();
        for (name, value) in pairs(environment) {
            if let Ok(key) = name.to_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        let provider = aws_override(&builder, lookup(environment), &transport, &clock);
        check(provider, environment, expected).await;
    }
}

#[tokio::test]
async fn an_incomplete_azure_source_is_not_skipped() {
    for (environment, expected) in [
        ("AZURE_CLIENT_ID AZURE_TENANT_ID", None),
        ("AZURE_CLIENT_ID AZURE_TENANT_ID AZURE_CLIENT_SECRET", None),
        ("AZURE_STORAGE_ACCOUNT_KEY AZURE_CLIENT_SECRET", None),
        ("AZURE_CLIENT_ID AZURE_CLIENT_SECRET", Some("AZURE_TENANT_ID")),
        ("AZURE_TENANT_ID AZURE_FEDERATED_TOKEN_FILE", Some("AZURE_CLIENT_ID")),
        ("AZURE_CLIENT_ID AZURE_TENANT_ID AZURE_CLIENT_CERTIFICATE_PATH", Some("not supported")),
    ] {
        let mut builder = MicrosoftAzureBuilder::new();
        for (name, value) in pairs(environment) {
            if let Ok(key) = name.to_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        check(azure_override(&builder, lookup(environment)), environment, expected).await;
    }
}
