package holdfast.lab;

import java.io.UncheckedIOException;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** Starts and ends the cluster of a test, and adds its report to a failure. */
final class LabExtension implements ParameterResolver, AfterEachCallback {
  private static final Namespace NAMESPACE = Namespace.create(LabExtension.class);

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext test) {
    return parameter.getParameter().getType() == Cluster.class;
  }

  @Override
  public Object resolveParameter(ParameterContext parameter, ExtensionContext test) {
    if (test.getTestMethod().isEmpty()) {
      throw new ParameterResolutionException(
          "each test has its own Cluster; make it a parameter of the test or of @BeforeEach");
    }
    Lab lab = nearestLab(test);
    return test.getStore(NAMESPACE)
        .getOrComputeIfAbsent(Cluster.class, key -> Cluster.start(lab.members(), lab.flags()));
  }

  @Override
  public void afterEach(ExtensionContext test) {
    try (Cluster cluster = test.getStore(NAMESPACE).remove(Cluster.class, Cluster.class)) {
      if (cluster != null) {
        test.getExecutionException().ifPresent(failure -> failure.addSuppressed(report(cluster)));
      }
    }
  }

  private static Lab nearestLab(ExtensionContext context) {
    return AnnotationSupport.findAnnotation(context.getElement(), Lab.class)
        .orElseGet(() -> nearestLab(context.getParent().orElseThrow()));
  }

  private static Throwable report(Cluster cluster) {
    try {
      var report = new Throwable("What has happened in the lab:\n" + cluster.report());
      report.setStackTrace(new StackTraceElement[0]);
      return report;
    } catch (UncheckedIOException ended) {
      return ended;
    }
  }
}
