/** The Analytics page: statistics about finished executions. Its code is loaded on first use. */

import { ChartColumn } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 30,
  section: "Insights",
  title: "Analytics",
  keywords: "metrics dashboards SQL SLO reports",
  key: "y",
  icon: ChartColumn,
  may: "executions:read",
}

const Analytics = lazy(() => import("./Analytics"))

export default () => (
  <Suspense>
    <Analytics />
  </Suspense>
)
