//! Compares three hubs with three etcd members, with simulated long-distance lines between the servers. Each client is
//! next to its server.

use std::time::Duration;

use anyhow::Result;
use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::machines::line::Shape;

use super::settings::{AREA, Run};
use crate::common::figures::{Case, Unit};
use crate::hubs::etcd::Etcd;
use crate::hubs::load::{self, Kind};
use crate::hubs::processes::Hubs;
use crate::hubs::side::Api;

const APART: Shape = Shape::new(50, 1000);
const LENGTH: Duration = Duration::from_millis(1500);

pub(super) async fn load(run: &mut Run<'_>) -> Result<()> {
    let shape = run.settings.shape(APART);
    let hubs = Hubs::start_apart(fluvial_bin(), 3, Some(shape)).await?;
    let etcd = if run.settings.no_peers { None } else { Some(Etcd::start_apart(Some(shape)).await?) };
    let mut sides = vec![hubs.side().await];
    if let Some(etcd) = &etcd {
        sides.push(etcd.side(Api::EtcdJson).await);
    }
    futures::future::try_join_all(sides.iter().map(load::prepare)).await?;
    for (what, kind, unit) in
        [("write", Kind::Write, Unit::WritesPerSecond), ("read", Kind::Read, Unit::ReadsPerSecond)]
    {
        for clients in [1, 64] {
            let mut rates = [Vec::new(), Vec::new()];
            for _ in 0..run.settings.rounds {
                for (side, rates) in sides.iter().zip(&mut rates) {
                    rates.push(load::round(side, kind, clients, LENGTH).await?.per_second);
                }
            }
            let case = format!("{}-{what}-{clients}", run.name);
            let note = format!("{:?} apart", shape.round_trip);
            let [ours, peer] = &rates;
            let peer_name = Api::EtcdJson.name();
            run.report.add(Case { area: AREA, case, unit, ours, peer, peer_name, bar: None, note })?;
        }
    }
    Ok(())
}
