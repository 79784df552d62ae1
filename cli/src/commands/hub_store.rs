//! The store arguments of `fluvial hub init|join|run`.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use fluvial_hub_fleet::data_dir::EtcdOptions;
use secrecy::SecretString;

/// Where the fleet's state is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// In the hubs, replicated by Raft.
    Raft,
    /// In an existing etcd.
    Etcd,
}

#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Where the fleet's state is stored; the same for all hubs.
    #[arg(long, value_enum)]
    store: Option<Kind>,
    /// etcd endpoints, https://HOST:PORT, separated by commas.
    #[arg(long, value_name = "URL", value_delimiter = ',', env = "FLUVIAL_ETCD_ENDPOINTS")]
    etcd_endpoints: Vec<String>,
    /// etcd's CA certificate, a PEM file.
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// The hub's client certificate for etcd, a PEM file.
    #[arg(long, value_name = "FILE", requires = "etcd_key")]
    etcd_cert: Option<PathBuf>,
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// The etcd user; the password comes from $FLUVIAL_ETCD_PASSWORD or --etcd-password-file.
    #[arg(long, value_name = "NAME")]
    etcd_user: Option<String>,
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    etcd_password_file: Option<PathBuf>,
    /// The prefix of this fleet's keys in etcd.
    #[arg(long, default_value = "/fluvial/")]
    etcd_prefix: String,
}

impl StoreArgs {
    /// The etcd options for `--store etcd`, and otherwise `None`. Fails if etcd options are given without it, or if it
    /// lacks endpoints.
    pub(crate) fn etcd(self) -> Result<Option<EtcdOptions>> {
        let has_endpoints = !self.etcd_endpoints.is_empty();
        if self.store != Some(Kind::Etcd) {
            // Without --store, endpoints alone are tolerated, since they may come from the environment.
            let has_no_credentials = self.etcd_ca.is_none() && self.etcd_cert.is_none() && self.etcd_user.is_none();
            ensure!(
                has_no_credentials && (!has_endpoints || self.store.is_none()),
                "--etcd-… flags do nothing without --store etcd"
            );
            return Ok(None);
        }
        ensure!(has_endpoints, "--store etcd: needs --etcd-endpoints URL[,URL]");
        // Make the paths absolute, since they are saved for later starts, which may have another working directory.
        let absolute = |path: Option<PathBuf>| {
            path.map(|path| std::path::absolute(&path).with_context(|| format!("finding {}", path.display())))
                .transpose()
        };
        Ok(Some(EtcdOptions {
            endpoints: self.etcd_endpoints,
            ca: absolute(self.etcd_ca)?,
            certificate: absolute(self.etcd_cert)?,
            key: absolute(self.etcd_key)?,
            user: self.etcd_user,
            password_file: absolute(self.etcd_password_file)?,
            prefix: self.etcd_prefix,
        }))
    }
}

/// The etcd password from the environment. On the command line it would be visible to other users.
pub(crate) fn password() -> Option<SecretString> {
    std::env::var("FLUVIAL_ETCD_PASSWORD").ok().filter(|password| !password.is_empty()).map(SecretString::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        store: StoreArgs,
    }

    fn etcd(arguments: &[&str]) -> Result<Option<EtcdOptions>> {
        Command::try_parse_from([&["test"], arguments].concat())?.store.etcd()
    }

    #[test]
    fn incomplete_etcd_options_are_rejected() {
        assert_eq!(etcd(&[]).unwrap(), None);
        assert_eq!(etcd(&["--store", "raft"]).unwrap(), None);
        let named = etcd(&["--store", "etcd", "--etcd-endpoints", "https://a:1,https://b:2", "--etcd-ca", "ca"]);
        let named = named.unwrap().unwrap();
        assert_eq!((named.endpoints.len(), named.prefix.as_str()), (2, "/fluvial/"));
        assert!(named.ca.unwrap().is_absolute());
        assert!(etcd(&["--store", "etcd"]).is_err());
        assert!(etcd(&["--etcd-user", "hub"]).is_err());
        assert!(etcd(&["--store", "raft", "--etcd-endpoints", "https://a:1"]).is_err());
        assert!(etcd(&["--store", "etcd", "--etcd-endpoints", "https://a:1", "--etcd-cert", "c"]).is_err());
    }
}
