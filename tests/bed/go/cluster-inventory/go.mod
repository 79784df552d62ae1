// Only its CRDs are used, so its dependencies are not listed.
module fluvial.io/bed/cluster-inventory

go 1.25.0

require sigs.k8s.io/cluster-inventory-api v0.2.0
