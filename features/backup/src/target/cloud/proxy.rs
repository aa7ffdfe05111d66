//! Selects the HTTP proxy for a request from the variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::net::{IpAddr, Ipv4Addr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use stanchion_http::{Proxy, is_secure, server};
use url::Url;

use crate::target::{InvalidAddress, Variables};

fn parse_proxy(text: &str) -> Option<Proxy> {
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("http://{text}")) };
    let url = url.ok().filter(|url| url.scheme() == "http")?;
    let mut authorization = None;
    if !url.username().is_empty() {
        let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let pair = STANDARD.encode(percent_decode_str(&pair).collect::<Vec<u8>>());
        authorization.insert(HeaderValue::try_from(format!("Basic {pair}")).ok()?).set_sensitive(true);
    }
    Some(Proxy { host: bare(url.host_str()?).to_owned(), port: url.port_or_known_default()?, authorization })
}

/// The proxies for both schemes, and their exceptions.
#[derive(Clone, Debug)]
pub(super) struct Proxies {
    https: Option<Proxy>,
    http: Option<Proxy>,
    /// Domains, addresses and networks that need no proxy.
    direct: Vec<String>,
}

impl Proxies {
    /// Requests to the servers of `local_urls` and to the usual metadata services never use a proxy.
    pub(super) fn new<'a>(
        variables: &Variables,
        local_urls: impl Iterator<Item = &'a str>,
    ) -> Result<Proxies, InvalidAddress> {
        let proxy = |names| {
            let problem = "must be a URL such as http://proxy:3128 or http://user:password@proxy:3128";
            let parse =
                |(variable, text)| parse_proxy(text).ok_or(InvalidAddress::Variable { variable, problem });
            variables.get(names).map(parse).transpose()
        };
        let (_, listed) = variables.get(&["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let local = local_urls.filter_map(|url| Some(url.parse::<Uri>().ok()?.authority()?.to_string()));
        let direct = listed.split(',').chain(["metadata.google.internal"]);
        Ok(Proxies {
            https: proxy(&["HTTPS_PROXY", "https_proxy"])?,
            http: proxy(&["HTTP_PROXY", "http_proxy"])?,
            direct: direct.map(|entry| entry.trim().to_lowercase()).chain(local).collect(),
        })
    }

    pub(super) fn select(&self, uri: &Uri) -> Option<&Proxy> {
        let proxy = if is_secure(uri) { &self.https } else { &self.http }.as_ref()?;
        let (host, port) = server(uri);
        let (host, address) = (host.to_lowercase(), host.parse::<IpAddr>().ok());
        let covers = |entry: &String| {
            if let Ok(network) = entry.parse().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)) {
                return address.is_some_and(|address| network.contains(&address));
            }
            let entry = entry.strip_suffix(&format!(":{port}")).unwrap_or(entry);
            let domain = bare(entry).trim_start_matches(['*', '.']);
            entry == "*" || host == domain || !domain.is_empty() && host.ends_with(&format!(".{domain}"))
        };
        let is_local = host.parse().is_ok_and(|address: Ipv4Addr| address.is_link_local());
        (!is_local && !self.direct.iter().any(covers)).then_some(proxy)
    }
}

/// Removes the brackets of an IPv6 address.
fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_hosts_and_metadata_services_need_no_proxy() {
        let variables = Variables::parse(
            "HTTPS_PROXY=u:p%40@secure:1\nhttp_proxy=http://plain\nNO_PROXY=.Corp, 10.0.0.0/8,minio:9000,::1,",
        );
        let proxies = Proxies::new(&variables, ["http://[fd00:ec2::23]/v1"].into_iter()).unwrap();
        let select = |url: &str| proxies.select(&url.parse().unwrap());
        let secure = select("https://s3.test/b").unwrap();
        assert_eq!((secure.host.as_str(), secure.port), ("secure", 1));
        assert_eq!(secure.authorization.as_ref().unwrap(), "Basic dTpwQA==");
        for url in ["http://notcorp", "http://11.0.0.1", "http://minio:9001"] {
            assert_eq!(select(url).map(|proxy| proxy.port), Some(80), "{url}");
        }
        for host in
            ["corp", "a.corp", "10.1.2.3", "minio:9000", "[::1]:1", "169.254.169.254", "[fd00:ec2::23]"]
        {
            assert!(select(&format!("http://{host}/")).is_none(), "{host}");
        }
        assert!(Proxies::new(&Variables::parse("HTTPS_PROXY=socks5://a"), [].into_iter()).is_err());
    }
}
