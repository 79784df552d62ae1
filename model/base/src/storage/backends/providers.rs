//! The public clouds that run object stores. Prices and residency rules refer to them by name.

/// A public cloud.
#[derive(Debug, Clone, Copy)]
pub struct Provider {
    /// The cloud's own name first, then other names that people label clusters with.
    pub names: &'static [&'static str],
    /// How the host names of its endpoints end.
    pub domains: &'static [&'static str],
}

pub(super) const AWS: Provider =
    Provider { names: &["aws", "amazon"], domains: &[".amazonaws.com", ".amazonaws.com.cn"] };
pub(super) const GOOGLE: Provider = Provider { names: &["gcp", "google", "gce"], domains: &[".googleapis.com"] };
pub(super) const AZURE: Provider = Provider { names: &["azure"], domains: &[".core.windows.net"] };
pub(super) const ALIBABA: Provider =
    Provider { names: &["alibaba", "aliyun", "alicloud"], domains: &[".aliyuncs.com"] };
pub(super) const TENCENT: Provider = Provider { names: &["tencent"], domains: &[".myqcloud.com"] };
pub(super) const HUAWEI: Provider = Provider { names: &["huawei"], domains: &[".myhuaweicloud.com"] };
