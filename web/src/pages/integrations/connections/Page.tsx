/** The Connections page. Its code is loaded on first use. */

import { Plug } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from "../.."

export const page: Page = {
  place: 16,
  section: "Build",
  title: "Connections",
  keywords: "credentials databases accounts",
  key: "o",
  icon: Plug,
  may: "workflows:read",
}

const Connections = lazy(() => import("./Connections"))

export default ({ id }: { id?: string }) => (
  <Suspense>
    <Connections id={id} />
  </Suspense>
)
