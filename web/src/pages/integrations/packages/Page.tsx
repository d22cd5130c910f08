/** The Packages page. Its code is loaded on first use. */

import { Package as PackageIcon } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from "../.."

export const page: Page = {
  place: 15,
  section: "Build",
  route: "integrations",
  formerRoute: "packages",
  title: "Integrations",
  keywords: "packages plugins install apps",
  key: "b",
  icon: PackageIcon,
  may: "workflows:read",
}

const Packages = lazy(() => import("./Packages"))

export default ({ id }: { id?: string }) => (
  <Suspense>
    <Packages id={id} />
  </Suspense>
)
