/** The GraphQL page. Its code and libraries are loaded on first use. */

import { Braces } from "lucide-react"
import { lazy, Suspense } from "react"
import type { Page } from ".."

export const page: Page = {
  place: 50,
  route: "api",
  title: "GraphQL explorer",
  keywords: "API query",
  key: "l",
  icon: Braces,
  may: "look",
}

const GraphQLExplorer = lazy(() => import("./GraphQLExplorer"))

export default () => (
  <Suspense>
    <GraphQLExplorer />
  </Suspense>
)
