//! Builds a command's TLS and SASL configuration with `ottla_client_settings`.

use std::path::Path;
use std::sync::Arc;

use ottla_authentication::ClientSecurity;
use ottla_authentication::tls::TlsClient;
use ottla_client::handshake::Handshake;
use ottla_client_settings::{Connector, SettingsError, Values, tls};

use crate::failure::Failure;
use crate::file::{SECRET_BYTES_MAX, read_input};
use crate::settings::Settings;

impl Values for Settings {
    fn get(&self, name: &str) -> Option<&str> {
        Self::get(self, name)
    }

    fn read_text(&self, path: &Path) -> Result<String, String> {
        read_input(path, SECRET_BYTES_MAX).map_err(|failure| failure.message)
    }

    fn default_jaas_config(&self) -> Result<Option<String>, String> {
        ottla_config::loader::client_jaas_config(ottla_client_settings::SYSTEM_LOOKUP)
    }
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Self {
        error.fix.into_iter().fold(Self::usage(error.message), Self::fix)
    }
}

/// The connector that commands use for `security.protocol`; `None` for PLAINTEXT.
pub(crate) fn connector(settings: &Settings) -> Result<Option<Arc<dyn Handshake>>, Failure> {
    Ok(Connector::for_tool(settings)?.map(|connector| Arc::new(connector) as Arc<dyn Handshake>))
}

/// The TLS and SASL configuration as separate parts; `None` for PLAINTEXT.
pub(crate) async fn client_security(
    settings: &Settings,
) -> Result<Option<ClientSecurity>, Failure> {
    let Some(connector) = Connector::for_tool(settings)? else { return Ok(None) };
    let security = connector.security().await;
    security.map(Some).map_err(|problem| Failure::usage(problem.cause).fix(problem.hint))
}

pub(crate) fn tls_client(settings: &Settings) -> Result<TlsClient, Failure> {
    Ok(tls::tls_client(settings)?)
}
