//! Metrics that describe the port itself: the version of etcd that it reports, and the expiry of its certificates.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::etcd;
use crate::tls::ServedCertificate;
use crate::tls::clients::ClientAuthorities;

/// Sources of these metrics. They are asked at each scrape, because certificates are replaced while the port serves.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) certificate: Option<Arc<ServedCertificate>>,
    pub(crate) authorities: Option<Arc<ClientAuthorities>>,
}

impl Collector for Facts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let versions = etcd::version();
        for (name, label, field) in [
            ("etcd_server_version", "server_version", "etcdserver"),
            ("etcd_cluster_version", "cluster_version", "etcdcluster"),
        ] {
            let version = versions[field].as_str().unwrap_or_default();
            // etcd has no patch number in this label.
            let version = if field == "etcdcluster" { version.trim_end_matches(".0") } else { version };
            let help = format!("1, by `{label}`: the version of etcd that /version reports");
            let mut family = encoder.encode_descriptor(name, &help, None, MetricType::Gauge)?;
            family.encode_family(&[(label, version)])?.encode_gauge(&1_u64)?;
        }

        let name = "kv_certificate_expiry_timestamp_seconds";
        let help = "Unix time at which the first certificate of a file expires, by `file` (`http_tls_cert`, \
             `http_client_ca`). It follows renewals";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (file, expiry) in [
            ("http_tls_cert", self.certificate.as_ref().and_then(|it| it.expiry())),
            ("http_client_ca", self.authorities.as_ref().and_then(|it| it.expiry())),
        ] {
            if let Some(expiry) = expiry {
                family.encode_family(&[("file", file)])?.encode_gauge(&expiry)?;
            }
        }
        Ok(())
    }
}
