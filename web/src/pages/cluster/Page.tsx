/** Registers the cluster page, which is loaded lazily. */

import { Network } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 40,
  section: "Admin",
  title: "Cluster",
  keywords: "nodes health regions members partitions tenants",
  key: "c",
  icon: Network,
  may: "cluster:read",
}

const Cluster = lazy(() => import("./Cluster"))

export default () => (
  <Suspense>
    <Cluster />
  </Suspense>
)
