//! The list `name=url,name=url,…` of `--initial-cluster`.

use super::Endpoint;

/// Returns the `name=url` entries of the list in order.
///
/// # Errors
/// etcd's message for an entry with a missing or invalid URL.
pub fn entries(list: &str) -> Result<Vec<(String, Endpoint)>, String> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(|item| {
            let (name, url) = item
                .split_once('=')
                .map(|(name, url)| (name.trim(), url.trim()))
                .filter(|(name, url)| !name.is_empty() && !url.is_empty())
                .ok_or_else(|| format!("empty URL given for {:?}", item.trim_end_matches('=')))?;
            Ok((name.to_owned(), Endpoint::parse(url)?))
        })
        .collect()
}
