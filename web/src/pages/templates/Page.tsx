/** The templates page. Its code is loaded on first use. */

import { LayoutTemplate } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 14,
  section: "Build",
  title: "Templates",
  keywords: "examples gallery",
  key: "t",
  icon: LayoutTemplate,
  may: "workflows:read",
}

const Templates = lazy(() => import("./Templates"))

export default () => (
  <Suspense>
    <Templates />
  </Suspense>
)
