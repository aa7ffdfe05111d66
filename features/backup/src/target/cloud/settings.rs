//! Checks the variables for a bucket and translates them to options of `object_store`.
//!
//! The source of credentials is always explicit. Without one, `object_store` would ask the metadata service of a virtual
//! machine. It also panics on a URL or a header that it cannot parse, so each value has a [`Form`].

use std::collections::BTreeMap;

use url::{Host, Url};

use crate::target::address::{Cloud, Service};
use crate::target::{InvalidAddress, Variables};

type Result<T> = std::result::Result<T, InvalidAddress>;

/// The variable that selects an identity in place of keys.
const IDENTITY: &str = "STANCHION_IDENTITY";

/// Options that say where the archive is.
const PLACE: [&str; 3] = ["endpoint", "google_base_url", "azure_storage_account_name"];
/// Options with the URLs of services on the machine itself.
const LOCAL: [&str; 3] =
    ["aws_metadata_endpoint", "aws_container_credentials_full_uri", "azure_msi_endpoint"];
/// Prefixes of the regions of AWS outside `amazonaws.com`, with their domains. `object_store` knows only that domain.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    Keys,
    Pod,
    Machine,
}

/// The valid values of a variable.
#[derive(Clone, Copy, Debug)]
enum Form {
    Any,
    /// Part of a header.
    Word,
    /// Part of a host name or path.
    Name,
    /// Absolute path of a URL.
    Path,
    Url,
    /// URL with the scheme `https`.
    SecureUrl,
    /// One of these words, and the text of the error.
    OneOf(&'static [&'static str], &'static str),
}

impl Form {
    fn check(self, value: &str) -> std::result::Result<String, &'static str> {
        let has_only =
            |marks: &[u8]| value.bytes().all(|byte| byte.is_ascii_alphanumeric() || marks.contains(&byte));
        let (is_valid, problem) = match self {
            Form::Any => (true, ""),
            Form::Word => (
                value.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"'),
                "must consist of printable ASCII characters, without quotes and spaces",
            ),
            Form::Name => {
                (has_only(b"-_."), "must consist of letters, digits, hyphens and dots, without quotes")
            }
            Form::Path => {
                (value.starts_with('/') && has_only(b"-_./"), "must be a path such as /v2/credentials")
            }
            Form::OneOf(words, problem) => (words.contains(&value), problem),
            Form::Url => {
                let problem = "must be a URL such as https://host:9000, without quotes, user and query";
                return url(value).ok_or(problem);
            }
            Form::SecureUrl => {
                let problem = "must be a URL with https, because the token of the pod is sent there";
                return Some(Form::Url.check(value)?).filter(|url| url.starts_with("https:")).ok_or(problem);
            }
        };
        if is_valid { Ok(value.to_owned()) } else { Err(problem) }
    }
}

/// Returns the normal form of a URL to which paths can be appended.
fn url(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let is_plain = matches!(url.scheme(), "http" | "https")
        && !url.authority().contains('@')
        && url.query().is_none()
        && url.fragment().is_none()
        && url.as_str().parse::<http::Uri>().is_ok();
    is_plain.then(|| url.as_str().trim_end_matches('/').to_owned())
}

/// Options of `object_store` by name. They contain secrets.
pub(super) struct Settings(BTreeMap<&'static str, String>);

impl Settings {
    /// Whether the token file of a container has characters that are invalid in a header, such as a line break.
    pub(super) fn has_unfit_token_file(&self) -> bool {
        let token =
            self.0.get("aws_container_authorization_token_file").and_then(|path| std::fs::read(path).ok());
        token.is_some_and(|token| http::HeaderValue::from_bytes(&token).is_err())
    }

    pub(super) fn new(cloud: &Cloud, variables: &Variables) -> Result<Settings> {
        let mut reader = Reader { cloud, variables, options: BTreeMap::new() };
        let identity = match variables.get(&[IDENTITY]) {
            None => Identity::Keys,
            Some((_, "pod")) => Identity::Pod,
            Some((_, "machine")) => Identity::Machine,
            Some((variable, _)) => return invalid(variable, "must be pod or machine"),
        };
        match cloud.service {
            Service::S3 => reader.s3_credentials(identity).and_then(|()| reader.s3())?,
            Service::Google => reader.google(identity)?,
            Service::Azure => reader.azure(identity)?,
        }
        Ok(Settings(reader.options))
    }

    pub(super) fn options(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Tells whether both settings lead to the same archive.
    pub(super) fn has_place_of(&self, other: &Settings) -> bool {
        PLACE.iter().all(|name| self.0.get(name) == other.0.get(name))
    }

    /// Tells whether the bucket is reached without TLS.
    pub(super) fn has_plain_endpoint(&self) -> bool {
        PLACE.iter().filter_map(|name| self.0.get(name)).any(|url| url.starts_with("http:"))
    }

    /// URLs of metadata services, which no proxy can reach.
    pub(super) fn local_urls(&self) -> impl Iterator<Item = &str> {
        LOCAL.iter().filter_map(|name| self.0.get(name).map(String::as_str))
    }
}

fn invalid<T>(variable: &'static str, problem: &'static str) -> Result<T> {
    Err(InvalidAddress::Variable { variable, problem })
}

struct Reader<'a> {
    cloud: &'a Cloud,
    variables: &'a Variables,
    options: BTreeMap<&'static str, String>,
}

impl Reader<'_> {
    /// Sets an option from the first of the variables that has a value. Tells whether there is one.
    fn take(&mut self, option: &'static str, variables: &[&'static str], form: Form) -> Result<bool> {
        let Some((variable, value)) = self.variables.get(variables) else { return Ok(false) };
        self.options.insert(option, form.check(value).or_else(|problem| invalid(variable, problem))?);
        Ok(true)
    }

    fn take_key(&mut self, option: &'static str, variable: &'static str, form: Form) -> Result<()> {
        let missing = InvalidAddress::Credentials { address: self.cloud.address.clone(), variable };
        self.take(option, &[variable], form)?.then_some(()).ok_or(missing)
    }

    fn take_of_pod(&mut self, option: &'static str, variable: &'static str, form: Form) -> Result<()> {
        if self.take(option, &[variable], form)? {
            return Ok(());
        }
        invalid(
            variable,
            "is missing, so the pod has no identity; bind its service account to a role of the cloud",
        )
    }

    fn s3_credentials(&mut self, identity: Identity) -> Result<()> {
        match identity {
            Identity::Keys => {
                if let Some((variable @ "aws_access_key_id", _)) =
                    self.variables.get(&["AWS_ACCESS_KEY_ID", "aws_access_key_id"])
                {
                    return invalid(
                        variable,
                        "is the name in a profile of AWS; write the keys of one profile as AWS_ACCESS_KEY_ID=VALUE and \
                         AWS_SECRET_ACCESS_KEY=VALUE",
                    );
                }
                self.take_key("aws_access_key_id", "AWS_ACCESS_KEY_ID", Form::Word)?;
                self.take_key("aws_secret_access_key", "AWS_SECRET_ACCESS_KEY", Form::Any)?;
                self.take("aws_session_token", &["AWS_SESSION_TOKEN"], Form::Word).map(drop)
            }
            Identity::Pod => self.s3_pod(),
            Identity::Machine => self
                .take("aws_metadata_endpoint", &["AWS_EC2_METADATA_SERVICE_ENDPOINT"], Form::Url)
                .map(drop),
        }
    }

    /// Takes one complete set of variables. With an incomplete one, `object_store` would use the machine's identity.
    fn s3_pod(&mut self) -> Result<()> {
        if self.variables.get(&["AWS_WEB_IDENTITY_TOKEN_FILE"]).is_none() {
            let relative = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"];
            if self.take("aws_container_credentials_relative_uri", &relative, Form::Path)? {
                return Ok(());
            }
            if self.take(
                "aws_container_credentials_full_uri",
                &["AWS_CONTAINER_CREDENTIALS_FULL_URI"],
                Form::Url,
            )? {
                let file = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
                return self.take_of_pod("aws_container_authorization_token_file", file, Form::Any);
            }
        }
        self.take_of_pod("aws_web_identity_token_file", "AWS_WEB_IDENTITY_TOKEN_FILE", Form::Any)?;
        self.take_of_pod("aws_role_arn", "AWS_ROLE_ARN", Form::Word)?;
        self.take("aws_role_session_name", &["AWS_ROLE_SESSION_NAME"], Form::Word)?;
        self.take("aws_endpoint_url_sts", &["AWS_ENDPOINT_URL_STS"], Form::SecureUrl).map(drop)
    }

    fn s3(&mut self) -> Result<()> {
        const KINDS: Form =
            Form::OneOf(&["AES256", "aws:kms", "aws:kms:dsse"], "must be AES256, aws:kms or aws:kms:dsse");
        const VIRTUAL: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
        let has_endpoint = self.take("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], Form::Url)?;
        if let Some((variable, _)) =
            self.variables.get(&["AWS_ENDPOINT", "AWS_S3_ENDPOINT"]).filter(|_| !has_endpoint)
        {
            return invalid(
                variable,
                "has no effect, so the requests would go to Amazon; set AWS_ENDPOINT_URL",
            );
        }
        // Other services have regions with any names, which only appear in the signature.
        let form = if has_endpoint { Form::Word } else { Form::Name };
        self.take("aws_region", &["AWS_REGION", "AWS_DEFAULT_REGION"], form)?;
        self.s3_partition();

        self.take("aws_server_side_encryption", &["AWS_SERVER_SIDE_ENCRYPTION"], KINDS)?;
        if self.take("aws_sse_kms_key_id", &["AWS_SSE_KMS_KEY_ID"], Form::Word)?
            && self.options.entry("aws_server_side_encryption").or_insert("aws:kms".to_owned()) == "AES256"
        {
            return invalid(
                "AWS_SSE_KMS_KEY_ID",
                "contradicts AWS_SERVER_SIDE_ENCRYPTION=AES256; remove one of them",
            );
        }

        let option = "aws_virtual_hosted_style_request";
        if self.take(option, &[VIRTUAL], Form::OneOf(&["true", "false"], "must be true or false"))?
            && self.options[option] == "true"
        {
            let bucket = &self.cloud.bucket;
            let hosted = self.options.get("endpoint").map(|endpoint| with_bucket(endpoint, bucket));
            if Form::Name.check(bucket).is_err() || hosted == Some(None) {
                return invalid(
                    VIRTUAL,
                    "needs an endpoint and a bucket that form a host name; set it to false",
                );
            }
            self.options.extend(hosted.flatten().map(|endpoint| ("endpoint", endpoint)));
        }
        Ok(())
    }

    /// Sets the default endpoints of a region in one of the [`PARTITIONS`].
    fn s3_partition(&mut self) {
        let region = self.options.get("aws_region").filter(|region| Form::Name.check(region).is_ok());
        let Some(region) = region.cloned() else { return };
        let Some((_, domain)) = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix)) else {
            return;
        };
        for (option, service) in [("endpoint", "s3"), ("aws_endpoint_url_sts", "sts")] {
            self.options.entry(option).or_insert_with(|| format!("https://{service}.{region}.{domain}"));
        }
    }

    fn google(&mut self, identity: Identity) -> Result<()> {
        const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
        // Without this file, pods and machines both ask the metadata server.
        let has_file =
            self.take("google_application_credentials", &["GOOGLE_APPLICATION_CREDENTIALS"], Form::Any)?;
        if identity == Identity::Keys && (!has_file || self.variables.get(&[KEY]).is_some()) {
            self.take_key("google_service_account_key", KEY, Form::Any)?;
        }
        self.take("google_base_url", &["GOOGLE_BASE_URL"], Form::Url).map(drop)
    }

    fn azure(&mut self, identity: Identity) -> Result<()> {
        if !self.take("azure_storage_account_name", &["AZURE_STORAGE_ACCOUNT_NAME"], Form::Name)? {
            return invalid(
                "AZURE_STORAGE_ACCOUNT_NAME",
                "is missing; set it to the name of the storage account",
            );
        }
        self.take("endpoint", &["AZURE_STORAGE_ENDPOINT"], Form::Url)?;
        let kind = match identity {
            Identity::Keys => {
                self.take_key("azure_storage_account_key", "AZURE_STORAGE_ACCOUNT_KEY", Form::Word)?;
                "access_key"
            }
            Identity::Pod => {
                self.take_of_pod("azure_federated_token_file", "AZURE_FEDERATED_TOKEN_FILE", Form::Any)?;
                self.take_of_pod("azure_client_id", "AZURE_CLIENT_ID", Form::Name)?;
                self.take_of_pod("azure_tenant_id", "AZURE_TENANT_ID", Form::Name)?;
                // An emulator has no TLS.
                let is_plain = self.options.get("endpoint").is_some_and(|url| url.starts_with("http:"));
                let form = if is_plain { Form::Url } else { Form::SecureUrl };
                self.take("azure_authority_host", &["AZURE_AUTHORITY_HOST"], form)?;
                "workload_identity"
            }
            Identity::Machine => {
                self.take("azure_client_id", &["AZURE_CLIENT_ID"], Form::Name)?;
                self.take("azure_msi_endpoint", &["IDENTITY_ENDPOINT"], Form::Url)?;
                "managed_identity"
            }
        };
        self.options.insert("azure_credential_type", kind.to_owned());
        Ok(())
    }
}

/// Puts the bucket in front of the endpoint's host name, unless it is there.
fn with_bucket(endpoint: &str, bucket: &str) -> Option<String> {
    let mut endpoint = Url::parse(endpoint).ok()?;
    let Some(Host::Domain(host)) = endpoint.host() else { return None };
    if !host.starts_with(&format!("{bucket}.")) {
        endpoint.set_host(Some(&format!("{bucket}.{host}"))).ok()?;
    }
    url(endpoint.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::address::Address;

    const KEYS: &str = "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n";

    fn settings(address: &str, variables: &str) -> Result<Settings> {
        let Ok(Address::Cloud(cloud)) = Address::parse(address) else { panic!("{address}") };
        Settings::new(&cloud, &Variables::parse(variables))
    }

    #[test]
    fn a_cloud_without_explicit_credentials_is_refused() {
        for (address, variables, missing) in [
            ("s3://b/f", "", "AWS_ACCESS_KEY_ID"),
            ("s3://b/f", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY"),
            ("s3://b/f", "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=", "AWS_SECRET_ACCESS_KEY"),
            ("s3://b/f", "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://a", "AWS_ACCESS_KEY_ID"),
            ("gs://b", "AWS_ACCESS_KEY_ID=a", "GOOGLE_SERVICE_ACCOUNT_KEY"),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME=a", "AZURE_STORAGE_ACCOUNT_KEY"),
        ] {
            let refused = settings(address, variables).err().unwrap();
            assert_eq!(
                refused,
                InvalidAddress::Credentials { address: address.to_owned(), variable: missing }
            );
            assert!(refused.to_string().contains(missing));
        }
    }

    #[test]
    fn a_pod_never_gets_the_identity_of_its_machine() {
        for (address, variables, missing) in [
            ("s3://b", KEYS, "AWS_WEB_IDENTITY_TOKEN_FILE"),
            ("s3://b", "AWS_WEB_IDENTITY_TOKEN_FILE=a", "AWS_ROLE_ARN"),
            (
                "s3://b",
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://a",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_CLIENT_ID=a", "AZURE_FEDERATED_TOKEN_FILE"),
        ] {
            let refused = settings(address, &format!("{IDENTITY}=pod\n{variables}")).err().unwrap();
            assert!(refused.to_string().starts_with(&format!("{missing} is missing")), "{refused}");
        }
    }

    #[test]
    fn an_invalid_value_is_refused_with_the_name_of_its_variable() {
        let endpoints =
            ["host:9000", "127.0.0.1:9000", "\"http://a", "http://a b", "http://a:99999", "http://u:p@a"];
        let endpoints = endpoints.map(|value| format!("AWS_ENDPOINT_URL={value}"));
        for lines in endpoints.iter().map(String::as_str).chain([
            "AWS_ENDPOINT_URL=http://a?b",
            "AWS_ENDPOINT_URL=http://{host}",
            "AWS_ENDPOINT=http://a",
            "AWS_S3_ENDPOINT=http://a",
            "AWS_REGION=eu west",
            "AWS_REGION=a:b",
            "AWS_SESSION_TOKEN=a\u{7f}",
            "AWS_ACCESS_KEY_ID=\u{e4}",
            "AWS_SERVER_SIDE_ENCRYPTION=kms",
            "AWS_SSE_KMS_KEY_ID=a\nAWS_SERVER_SIDE_ENCRYPTION=AES256",
            "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=yes",
            "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true\nAWS_ENDPOINT_URL=http://127.0.0.1",
            "STANCHION_IDENTITY=true",
        ]) {
            let refused = settings("s3://b", &format!("{KEYS}{lines}")).err().expect(lines).to_string();
            assert!(refused.starts_with(lines.split('=').next().unwrap()), "{lines}: {refused}");
        }
    }

    #[test]
    fn names_of_other_programs_matter_only_without_the_right_ones() {
        let profile = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n";
        assert!(settings("s3://b", profile).err().unwrap().to_string().contains("profile of AWS"));
        assert!(
            settings("s3://b", &format!("{profile}{KEYS}AWS_ENDPOINT=a\nAWS_ENDPOINT_URL=http://a")).is_ok()
        );
    }

    #[test]
    fn a_virtual_host_has_the_bucket_once() {
        for endpoint in ["https://s3.test:9000/", "https://b.s3.test:9000"] {
            assert_eq!(with_bucket(endpoint, "b").as_deref(), Some("https://b.s3.test:9000"));
        }
    }

    #[test]
    fn a_region_selects_the_domain_of_its_partition() {
        for (lines, endpoint, sts) in [
            ("AWS_REGION=eu-west-1", None, None),
            (
                "AWS_REGION=cn-north-1",
                Some("https://s3.cn-north-1.amazonaws.com.cn"),
                Some("https://sts.cn-north-1.amazonaws.com.cn"),
            ),
            (
                "AWS_REGION=eusc-de-east-1\nAWS_VIRTUAL_HOSTED_STYLE_REQUEST=true",
                Some("https://b.s3.eusc-de-east-1.amazonaws.eu"),
                Some("https://sts.eusc-de-east-1.amazonaws.eu"),
            ),
            ("AWS_REGION=cn-a:b\nAWS_ENDPOINT_URL=http://a", Some("http://a"), None),
        ] {
            let Settings(options) = settings("s3://b", &format!("{KEYS}{lines}")).unwrap();
            let found =
                ["endpoint", "aws_endpoint_url_sts"].map(|name| options.get(name).map(String::as_str));
            assert_eq!(found, [endpoint, sts], "{lines}");
        }
    }

    #[test]
    fn the_token_of_a_pod_needs_tls() {
        let pod = "STANCHION_IDENTITY=pod\nAWS_WEB_IDENTITY_TOKEN_FILE=a\nAWS_ROLE_ARN=a\nAZURE_STORAGE_ACCOUNT_NAME=a\n\
                   AZURE_FEDERATED_TOKEN_FILE=a\nAZURE_CLIENT_ID=a\nAZURE_TENANT_ID=a";
        for (address, variable) in [("s3://b", "AWS_ENDPOINT_URL_STS"), ("az://b", "AZURE_AUTHORITY_HOST")] {
            assert!(settings(address, &format!("{pod}\n{variable}=https://a")).is_ok());
            let refused =
                settings(address, &format!("{pod}\n{variable}=HTTP://a")).err().unwrap().to_string();
            assert!(refused.starts_with(&format!("{variable} must be a URL with https")), "{refused}");
        }
    }
}
