/** Registers the Manual page, which is loaded lazily. */

import { BookOpen } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 51,
  title: "Manual",
  keywords: "help docs documentation",
  icon: BookOpen,
  may: "look",
}

const Manual = lazy(() => import("./Manual"))

export default () => (
  <Suspense>
    <Manual />
  </Suspense>
)
