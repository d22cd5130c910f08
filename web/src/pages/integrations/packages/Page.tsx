/** The Integrations page. Its code is loaded on first use. */

import { Package as PackageIcon } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from "../.."

export const page: Page = {
  place: 15,
  section: "Build",
  route: "integrations",
  title: "Integrations",
  keywords: "packages plugins install apps connectors slack postgres",
  key: "b",
  icon: PackageIcon,
  may: "workflows:read",
}

const Integrations = lazy(() => import("./Integrations"))

export default ({ id }: { id?: string }) => (
  <Suspense>
    <Integrations id={id} />
  </Suspense>
)
