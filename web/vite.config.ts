import react from "@vitejs/plugin-react"
import { defineConfig } from "vite"

// `npm run dev` serves the sources and asks a node for the rest: THAIYYAL_NODE=http://127.0.0.1:7410
const node = process.env.THAIYYAL_NODE ?? "http://127.0.0.1:7410"

export default defineConfig({
  plugins: [react()],
  base: "/",
  build: {
    outDir: "../node/features/console/static",
    emptyOutDir: true,
    assetsInlineLimit: 0, // the node's content security policy allows no data: scripts and fonts
    chunkSizeWarningLimit: 900,
    modulePreload: false, // other scripts are fetched when their pages are opened
  },
  server: {
    proxy: { "^/(v1|assets/manual)": { target: node, changeOrigin: true, headers: { origin: node } } },
  },
})
