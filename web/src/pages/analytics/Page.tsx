/** The Analytics page: statistics about finished executions. Its code is loaded on first use. */

import { ChartColumn } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 28,
  title: "Analytics",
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
