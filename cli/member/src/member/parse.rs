//! Parses cache tiers, addresses and labels on the command line.

use anyhow::Result;
use fluvial_client::args::bytes;
use fluvial_engine::nodecache::Watermarks;
use fluvial_member_agent::machine::platform::host::TierConfig;
use fluvial_member_agent::network::connect;

/// Parses a cache tier, written as `MEDIUM=DIR[:BYTES[:HIGH-LOW]]`.
pub(crate) fn tier(text: &str) -> Result<TierConfig, String> {
    let invalid_tier = |why: &str| {
        format!(
            "\"{text}\" is not a valid tier: {why}; write MEDIUM=DIR, MEDIUM=DIR:BYTES or MEDIUM=DIR:BYTES:HIGH-LOW, such as \
             SSD=/cache:20Gi:95-90"
        )
    };
    let (medium, rest) = text.split_once('=').ok_or_else(|| invalid_tier("missing '='"))?;
    if !["MEM", "SSD", "HDD"].contains(&medium) {
        return Err(invalid_tier("the medium must be MEM, SSD or HDD"));
    }
    // The last part holds the eviction watermarks only if it has the form `HIGH-LOW` and follows a size.
    let (rest, watermarks) =
        match rest.rsplit_once(':').and_then(|(dir_and_size, last)| Some((dir_and_size, last.split_once('-')?))) {
            Some((dir_and_size, (high, low))) if dir_and_size.contains(':') => {
                let percent = |text: &str| text.parse::<u8>().ok().filter(|number| (1..=100).contains(number));
                let watermarks = percent(high).zip(percent(low)).filter(|(high, low)| low <= high);
                let invalid_watermarks =
                    || invalid_tier("its watermarks must be two numbers from 1 to 100, the higher one first");
                (dir_and_size, watermarks.map(|(high, low)| Watermarks { high, low }).ok_or_else(invalid_watermarks)?)
            }
            _ => (rest, Watermarks::default()),
        };
    let (dir, quota_bytes) = match rest.rsplit_once(':') {
        Some((dir, size)) => {
            (dir, Some(bytes(size).map_err(|_| invalid_tier("the size is not a valid number of bytes"))?))
        }
        None => (rest, None),
    };
    if dir.is_empty() {
        return Err(invalid_tier("no folder specified"));
    }
    Ok(TierConfig { medium: medium.to_owned(), dir: dir.into(), quota_bytes, watermarks })
}

/// Parses `HOST:PORT`. The chart passes an empty text if the agent has no public address.
pub(super) fn public_address(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    connect::address(text).map_err(|_| format!("\"{text}\" must be HOST:PORT, such as agent.example.com:7462"))
}

pub fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("invalid label \"{text}\": write KEY=VALUE")),
    }
}
