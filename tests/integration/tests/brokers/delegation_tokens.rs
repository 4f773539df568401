//! Tests delegation tokens: creation, authentication, authorization and expiry, on one broker and on a
//! cluster.
//!
//! The rules for a token's lifetime are tested in `ottla_controller`.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::{
    CreateAclsRequest, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_authentication::{ClientSecurity, Stream};
use ottla_harness::{Builder, TestCluster};
use ottla_integration::typed::call;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{Operation, PatternKind, Permission, ResourceKind};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;
use ottla_security::sasl::scram::ScramHash;
use tokio::net::TcpStream;

/// Longer than any correct response takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Users `admin`, `ann` and `bob`, whose passwords are their names.
fn with_users() -> Builder {
    TestCluster::builder()
        .config("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT")
        .config("inter.broker.listener.name", "PLAINTEXT")
        .config("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        .config(
            "listener.name.plaintext.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_admin=\"admin\" user_ann=\"ann\" user_bob=\"bob\";",
        )
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:admin")
}

async fn connect(address: &str, login: Login) -> std::io::Result<Stream> {
    let socket = TcpStream::connect(address).await?;
    let handshake = ClientSecurity { tls: None, login: Some(login.into()) };
    handshake.handshake("localhost", Stream::Tcp(socket)).await
}

async fn connect_as(address: &str, user: &str) -> Stream {
    let (user, secret) = (user.to_owned(), user.to_owned());
    let login = Login { mechanism: Mechanism::Plain, user, secret, is_delegated: false };
    connect(address, login).await.unwrap()
}

/// Authenticates with a token, as Java clients do with `tokenauth="true"`.
async fn connect_with_token(
    address: &str,
    hash: ScramHash,
    token: &CreateDelegationTokenResponse,
) -> std::io::Result<Stream> {
    let (user, secret) = (token.token_id.to_string(), BASE64.encode(&token.hmac));
    let mechanism = Mechanism::Scram(hash);
    connect(address, Login { mechanism, user, secret, is_delegated: true }).await
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn create() -> CreateDelegationTokenRequest {
    CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1)
}

fn create_for(owner: &'static str) -> CreateDelegationTokenRequest {
    create()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text(owner)))
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code)
}

#[tokio::test]
async fn a_token_works_on_every_broker_until_it_is_expired() {
    let cluster = with_users()
        .brokers(3)
        .config("delegation.token.secret.key", "geheim")
        .start()
        .await
        .unwrap();
    let mut ann = connect_as(cluster.address_of(1), "ann").await;
    let created = call(&mut ann, 3, &create()).await;
    assert_eq!(code(created.error_code), ErrorCode::None);
    assert_eq!(
        (&*created.principal_name, &*created.token_requester_principal_name),
        ("ann", "ann")
    );
    let began = Instant::now();
    for node in 1..=3 {
        let address = cluster.address_of(node);
        // The broker that handled the request knows the token already. The others learn it from the metadata
        // log.
        let mut stream = loop {
            match connect_with_token(address, ScramHash::Sha512, &created).await {
                Ok(stream) => break stream,
                Err(error) => assert!(node != 1 && began.elapsed() < TIMEOUT, "{node}: {error}"),
            }
            // Paces a poll of the cluster.
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        for rejected in [
            call(&mut stream, 3, &create()).await.error_code,
            call(&mut stream, 2, &DescribeDelegationTokenRequest::default()).await.error_code,
        ] {
            assert_eq!(code(rejected), ErrorCode::DelegationTokenRequestNotAllowed, "{node}");
        }
    }
    let end = ExpireDelegationTokenRequest::default().with_hmac(created.hmac.clone());
    let ended = call(&mut ann, 2, &end.clone().with_expiry_time_period_ms(-1)).await;
    assert_eq!(code(ended.error_code), ErrorCode::None);
    assert!(
        connect_with_token(cluster.address_of(1), ScramHash::Sha256, &created).await.is_err(),
        "an expired token is rejected"
    );
    let again = call(&mut ann, 2, &end).await;
    assert_eq!(code(again.error_code), ErrorCode::DelegationTokenNotFound);
}

/// The owners of the tokens that this client can describe.
async fn visible_owners(stream: &mut Stream, owners: Option<&'static str>) -> Vec<String> {
    let owner = |name| {
        DescribeDelegationTokenOwner::default()
            .with_principal_type(text("User"))
            .with_principal_name(text(name))
    };
    let owners = owners.map(|name| vec![owner(name)]);
    let request = DescribeDelegationTokenRequest::default().with_owners(owners);
    let response = call(stream, 3, &request).await;
    assert_eq!(code(response.error_code), ErrorCode::None);
    let names = response.tokens.iter().map(|token| token.principal_name.to_string());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

fn allow(operation: Operation) -> CreateAclsRequest {
    let creation = AclCreation::default()
        .with_resource_type(ResourceKind::User.id())
        .with_resource_name(text("User:ann"))
        .with_resource_pattern_type(PatternKind::Literal.id())
        .with_principal(text("User:bob"))
        .with_host(text("*"))
        .with_operation(operation.id())
        .with_permission_type(Permission::Allow.id());
    CreateAclsRequest::default().with_creations(vec![creation])
}

#[tokio::test]
async fn acls_allow_creating_and_describing_other_users_tokens() {
    let cluster =
        with_users().config("delegation.token.secret.key", "geheim").start().await.unwrap();
    let address = cluster.address_of(1);
    let mut admin = connect_as(address, "admin").await;
    let mut ann = connect_as(address, "ann").await;
    let mut bob = connect_as(address, "bob").await;
    let denied = call(&mut bob, 3, &create_for("ann")).await;
    assert_eq!(code(denied.error_code), ErrorCode::DelegationTokenAuthorizationFailed);
    assert_eq!((&*denied.principal_name, denied.max_timestamp_ms), ("ann", -1));
    call(&mut admin, 2, &allow(Operation::CreateTokens)).await;
    let created = call(&mut bob, 3, &create_for("ann")).await;
    assert_eq!(code(created.error_code), ErrorCode::None, "the ACL allows CreateTokens");
    assert_eq!(
        (&*created.principal_name, &*created.token_requester_principal_name),
        ("ann", "bob")
    );

    let own = call(&mut ann, 1, &create()).await;
    assert_eq!(code(own.error_code), ErrorCode::None);
    assert_eq!(visible_owners(&mut ann, None).await, ["ann", "ann"]);
    assert_eq!(
        visible_owners(&mut bob, None).await,
        ["ann"],
        "bob sees the token that he requested"
    );
    call(&mut admin, 2, &allow(Operation::DescribeTokens)).await;
    assert_eq!(visible_owners(&mut bob, None).await, ["ann", "ann"]);
    assert_eq!(visible_owners(&mut admin, Some("ann")).await, ["ann", "ann"]);
    assert_eq!(visible_owners(&mut admin, Some("rita")).await, Vec::<String>::new());

    let renew = RenewDelegationTokenRequest::default().with_renew_period_ms(-1);
    let theirs = call(&mut bob, 2, &renew.clone().with_hmac(created.hmac.clone())).await;
    assert_eq!(code(theirs.error_code), ErrorCode::DelegationTokenOwnerMismatch);
    let renewed = call(&mut ann, 2, &renew.with_hmac(created.hmac)).await;
    assert_eq!(code(renewed.error_code), ErrorCode::None);
    let team = CreatableRenewers::default().with_principal_type(text("Team"));
    let wrong = call(&mut ann, 3, &create().with_renewers(vec![team])).await;
    assert_eq!(code(wrong.error_code), ErrorCode::InvalidPrincipalType);
}

#[tokio::test]
async fn an_expired_token_is_removed_from_the_metadata() {
    let cluster = with_users()
        .config("delegation.token.secret.key", "geheim")
        .config("delegation.token.expiry.check.interval.ms", "50")
        .start()
        .await
        .unwrap();
    let address = cluster.address_of(1);
    let mut ann = connect_as(address, "ann").await;
    let brief = call(&mut ann, 3, &create().with_max_lifetime_ms(1)).await;
    assert_eq!(brief.max_timestamp_ms, brief.issue_timestamp_ms + 1);
    let began = Instant::now();
    while !visible_owners(&mut ann, None).await.is_empty() {
        assert!(began.elapsed() < TIMEOUT, "the token is not removed");
        // Paces a poll of the cluster.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(connect_with_token(address, ScramHash::Sha256, &brief).await.is_err());
}

#[tokio::test]
async fn without_a_key_there_are_no_tokens() {
    let cluster = with_users().start().await.unwrap();
    let mut ann = connect_as(cluster.address_of(1), "ann").await;
    let disabled = ErrorCode::DelegationTokenAuthDisabled;
    assert_eq!(code(call(&mut ann, 3, &create()).await.error_code), disabled);
    let renew = RenewDelegationTokenRequest::default();
    assert_eq!(code(call(&mut ann, 2, &renew).await.error_code), disabled);
    let expire = ExpireDelegationTokenRequest::default();
    assert_eq!(code(call(&mut ann, 2, &expire).await.error_code), disabled);
    let describe = DescribeDelegationTokenRequest::default();
    assert_eq!(code(call(&mut ann, 3, &describe).await.error_code), disabled);
}
