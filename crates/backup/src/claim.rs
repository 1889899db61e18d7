//! Claims, by which the writers of a cluster's directory notice a copy of their stores that writes there too.
//!
//! A cluster replaces its claim whenever it has written. It commits each claim to its own state before it stores it in the
//! bucket, so the bucket has no later claim than the cluster, and no other one with the same serial. Such a claim
//! therefore comes from outside the cluster's past: from a copy, or from a time that a rollback has undone.

use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::error::Error;

/// The name of a claim. The default stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Higher than that of the cluster's earlier claims.
    pub serial: u64,
    /// Random, so that two copies of a store never make the same claim.
    pub token: u64,
}

impl Claim {
    fn parse(name: &str) -> Option<Self> {
        let (serial, token) = name.split_once('.')?;
        let claim = Self { serial: serial.parse().ok()?, token: u64::from_str_radix(token, 16).ok()? };
        (claim.name() == name).then_some(claim)
    }

    fn name(self) -> String {
        format!("{}.{:016x}", self.serial, self.token)
    }

    /// Whether one of the `listed` claims is from outside the past of the cluster that has this one.
    pub fn is_contested(self, listed: &[Self]) -> bool {
        listed.iter().any(|other| other.serial >= self.serial && *other != self)
    }
}

impl Cluster {
    fn claim_key(&self, claim: Claim) -> String {
        format!("{}/claims/{}", self.id, claim.name())
    }

    /// The claims in the directory.
    pub async fn claims(&self) -> Result<Vec<Claim>, Error> {
        let names = self.repository.objects(&format!("{}/claims", self.id)).await?;
        Ok(names.iter().filter_map(|name| Claim::parse(name)).collect())
    }

    /// Stores a claim that the cluster has committed.
    pub async fn write_claim(&self, claim: Claim) -> Result<(), Error> {
        self.repository.put(&self.claim_key(claim), Vec::new()).await
    }

    /// Deletes claims that a stored one has replaced.
    pub async fn delete_claims(&self, claims: &[Claim]) -> Result<(), Error> {
        self.repository.delete(claims.iter().map(|claim| self.claim_key(*claim)).collect()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_claim_or_a_rival_with_the_same_serial_contests() {
        let own = Claim { serial: 5, token: 1 };
        let contests = |(serial, token)| own.is_contested(&[Claim { serial, token }]);
        assert_eq!([(4, 2), (5, 1), (5, 2), (6, 1)].map(contests), [false, false, true, true]);
        assert_eq!(Claim::parse(&own.name()), Some(own));
        assert_eq!([Claim::parse("5.1"), Claim::parse(&format!("{}.bak", own.name()))], [None, None]);
    }
}
