// The global names that the scripts in `page/vendor` define. Those of `preact` and `uPlot` come with their types.

declare const preactHooks: typeof import("preact/hooks");
type PlotOptions = import("uplot").Options;
type Children = import("preact").ComponentChildren;
